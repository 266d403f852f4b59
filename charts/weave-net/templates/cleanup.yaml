{{- include "weave-net.defaults" . -}}
{{- /* Only for Helm itself: kubectl would run the hook at once. */}}
{{- if and (include "weave-net.seesCluster" .) (not (include "weave-net.reinstaller" .)) }}
{{- $name := print .Values.name "-cleanup" }}
{{- $k3s := dict }}
{{- if .Values.migration.k3s }}{{ $k3s = dict "k3s-cni-conf" "agent/etc/cni/net.d" "k3s-cni-bin" "data/cni" }}{{ end }}
{{- $hook := dict "helm.sh/hook" "post-delete" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" }}
# Cleans each node after its agent has ended, whatever state that was in. `kubectl weave cleanup` creates the same pods.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
spec:
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels: {app: {{ $name }}}
      {{- with include "weave-net.appArmorAnnotations" (list . "clean") }}
      annotations: {{- . | trim | nindent 8 }}
      {{- end }}
    spec:
      hostNetwork: true
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      {{- with include "weave-net.pullSecrets" . }}
      {{- . | trim | nindent 6 }}
      {{- end }}
      {{- include "weave-net.placement" . | nindent 6 }}
      securityContext: {{- include "weave-net.podSecurityContext" (list . dict) | nindent 8 }}
      initContainers:
        - name: clean
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/libexec/weave/cleanup]
          env:
            - {name: WEAVE_BASE_PORT, value: {{ .Values.port | quote }}}
            - {name: INSTALLED, valueFrom: {configMapKeyRef: {name: {{ .Values.name }}-settings, key: staging, optional: true}}}
          terminationMessagePolicy: FallbackToLogsOnError
          # NET_ADMIN: devices, routes, nftables. SYS_ADMIN: eBPF. DAC_OVERRIDE: the folders of all services.
          securityContext: {{- include "weave-net.securityContext" (list . "cleanup" 0 "NET_ADMIN" "SYS_ADMIN" "DAC_OVERRIDE") | nindent 12 }}
          volumeMounts:
            - {name: run, mountPath: /run/weave}
            - {name: state, mountPath: /var/lib/weave}
            - {name: cni-conf, mountPath: /etc/cni/net.d}
            - {name: cni-bin, mountPath: /opt/cni/bin}
            {{- range $volume, $folder := $k3s }}
            - {name: {{ $volume }}, mountPath: /var/lib/rancher/k3s/{{ $folder }}}
            {{- end }}
      containers:
        - name: done
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [sleep, infinity]
          # With the port of the agent, the scheduler waits until that has ended.
          ports:
            - {containerPort: {{ .Values.port }}, hostPort: {{ .Values.port }}, protocol: TCP}
          securityContext: {runAsNonRoot: true, allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
      volumes:
        - {name: run, hostPath: {path: /run/weave, type: DirectoryOrCreate}}
        - {name: state, hostPath: {path: /var/lib/weave, type: DirectoryOrCreate}}
        - {name: cni-conf, hostPath: {path: {{ .Values.cni.confDir | quote }}, type: DirectoryOrCreate}}
        - {name: cni-bin, hostPath: {path: {{ .Values.cni.binDir | quote }}, type: DirectoryOrCreate}}
        {{- range $volume, $folder := $k3s }}
        - {name: {{ $volume }}, hostPath: {path: /var/lib/rancher/k3s/{{ $folder }}, type: DirectoryOrCreate}}
        {{- end }}
---
{{- include "weave-net.expiringAccount" (list . $name $hook (include "weave-net.cleanupAccount" (list . $name $hook))) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
  # After a failure the Job stays for an hour, and Helm prints its log from 3.18 on.
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  ttlSecondsAfterFinished: 3600
  backoffLimit: 0
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels: {app.kubernetes.io/component: cleanup}
    spec:
      restartPolicy: Never
      hostNetwork: true
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- include "weave-net.tolerationsOfJob" . | trim | nindent 8 }}
      {{- with include "weave-net.pullSecrets" . }}
      {{- . | trim | nindent 6 }}
      {{- end }}
      securityContext: {seccompProfile: {type: RuntimeDefault}, runAsUser: 56786, runAsGroup: 56786, runAsNonRoot: true, fsGroup: 56780}
      containers:
        - name: report
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python3, -m, weave_installer.jobs.cleanup]
          args: [{{ .Release.Namespace }}, {{ .Values.name }}]
          env:
            - {name: IMAGE, value: {{ include "weave-net.image" . | quote }}}
            - {name: CLEANUP_COMMAND, value: {{ include "weave-net.cleanupCommand" . | quote }}}
            {{- with include "weave-net.apiServerEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      volumes:
        {{- include "weave-net.tokenVolume" . | nindent 8 }}
{{- end }}

{{/* The command that cleans the nodes of this release without an agent. Kubernetes fills in the variable IMAGE. */}}
{{- define "weave-net.cleanupCommand" -}}
kubectl weave cleanup --image=$(IMAGE)
{{- range .Values.image.pullSecrets }} --pull-secret={{ . }}{{ end }}
{{- if ne .Release.Namespace "kube-system" }} --weave-namespace={{ .Release.Namespace }}{{ end }}
{{- if ne .Values.name "weave-net" }} --name={{ .Values.name }}{{ end }}
{{- if ne (int .Values.port) 6783 }} --port={{ .Values.port }}{{ end }}
{{- if .Values.migration.k3s }} --k3s{{ end }}
{{- if ne .Values.cni.confDir "/etc/cni/net.d" }} --conf-dir={{ .Values.cni.confDir }}{{ end }}
{{- if ne .Values.cni.binDir "/opt/cni/bin" }} --bin-dir={{ .Values.cni.binDir }}{{ end }}
{{- end }}

{{- define "weave-net.cleanupAccount" -}}
{{- $top := index . 0 }}
{{- $name := index . 1 }}
{{- $hook := index . 2 }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ $top.Release.Namespace }}
  labels: {{- include "weave-net.labels" $top | nindent 4 }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-3") $hook) | nindent 4 }}
automountServiceAccountToken: false
{{- range $kind := list "Role" "ClusterRole" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  {{- if eq $kind "Role" }}
  namespace: {{ $top.Release.Namespace }}
  {{- end }}
  labels: {{- include "weave-net.labels" $top | nindent 4 }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-3") $hook) | nindent 4 }}
rules:
  {{- if eq $kind "Role" }}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ $name }}], verbs: [get, delete]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ $top.Values.name }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $top.Values.name }}], verbs: [delete]}
  # The Job's last step ends this account.
  - {apiGroups: [batch], resources: [jobs], resourceNames: [{{ $name }}-expiry], verbs: [delete]}
  {{- else }}
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, patch]}
  - {apiGroups: [""], resources: [nodes/status], verbs: [patch]}
  - {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles], resourceNames: [{{ $name }}], verbs: [patch]}
  - {apiGroups: [rbac.authorization.k8s.io], resources: [clusterrolebindings], resourceNames: [{{ $name }}], verbs: [get, delete]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $name }}
  {{- if eq $kind "Role" }}
  namespace: {{ $top.Release.Namespace }}
  {{- end }}
  labels: {{- include "weave-net.labels" $top | nindent 4 }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-2") $hook) | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ $top.Release.Namespace }}}
{{- end }}
{{- end }}
