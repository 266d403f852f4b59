{{/* Not empty if Helm's hooks do not clean the nodes, so that the Job of weave-net-uninstall.yaml must. */}}
{{- define "weave-net.uninstallsByJob" -}}
{{- if or (not (include "weave-net.seesCluster" .)) (include "weave-net.reinstaller" .) }}true{{ end }}
{{- end }}

{{/*
The spec of the DaemonSet that cleans each node after its agent has ended. `kubectl weave cleanup` creates the same pods.
The arguments are the context, the DaemonSet's name, and further labels that a Node must have.
*/}}
{{- define "weave-net.cleaners" -}}
{{- $name := index . 1 }}
{{- $labels := index . 2 }}
{{- with index . 0 }}
{{- $placement := include "weave-net.placement" . | fromYaml }}
{{- $_ := set $placement "nodeSelector" (merge $labels ($placement.nodeSelector | default dict)) }}
{{- $hasRedis := and (eq .Values.store.type "redis") (not (include "weave-net.redisBeside" .)) }}
{{- $k3s := dict }}
{{- if .Values.migration.k3s }}{{ $k3s = dict "k3s-cni-conf" "agent/etc/cni/net.d" "k3s-cni-bin" "data/cni" }}{{ end -}}
spec:
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels: {app: {{ $name }}}
      {{- with include "weave-net.appArmorAnnotations" (list . "clean" (and $hasRedis "redis-keys")) }}
      annotations: {{- . | trim | nindent 8 }}
      {{- end }}
    spec:
      hostNetwork: true
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      {{- if eq (toString .Values.priorityClassName) "system-node-critical" }}
      # A kubelet under pressure admits this pod, and an agent can still take its port.
      priorityClassName: system-cluster-critical
      {{- end }}
      {{- with include "weave-net.pullSecrets" . }}
      {{- . | trim | nindent 6 }}
      {{- end }}
      {{- toYaml $placement | nindent 6 }}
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
          # NET_ADMIN: devices, routes, nftables, sysctls. SYS_ADMIN: eBPF. DAC_OVERRIDE: the folders of all services.
          securityContext: {{- include "weave-net.securityContext" (list . "cleanup" 0 "NET_ADMIN" "SYS_ADMIN" "DAC_OVERRIDE") | nindent 12 }}
          volumeMounts:
            - {name: run, mountPath: /run/weave}
            - {name: state, mountPath: /var/lib/weave}
            - {name: cni-conf, mountPath: /etc/cni/net.d}
            - {name: cni-bin, mountPath: /opt/cni/bin}
            - {name: proc-sys-net, mountPath: /host/proc/sys/net}
            {{- range $volume, $folder := $k3s }}
            - {name: {{ $volume }}, mountPath: /var/lib/rancher/k3s/{{ $folder }}}
            {{- end }}
        {{- if $hasRedis }}
        # It comes second, so that a node is cleaned also without Redis.
        - name: redis-keys
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python3, -m, weave_gossip.state.removal, $(NODE)]
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            {{- include "weave-net.storeEnv" . | trim | nindent 12 }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext: {{- include "weave-net.securityContext" (list . "gossip" 56786) | nindent 12 }}
          volumeMounts: {{- include "weave-net.commonMounts" . | nindent 12 }}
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
        - {name: proc-sys-net, hostPath: {path: /proc/sys/net, type: DirectoryOrCreate}}
        {{- range $volume, $folder := $k3s }}
        - {name: {{ $volume }}, hostPath: {path: /var/lib/rancher/k3s/{{ $folder }}, type: DirectoryOrCreate}}
        {{- end }}
        {{- if $hasRedis }}
        {{- with .Values.store.redis.caSecret }}
        - {name: redis-ca, secret: {secretName: {{ . | quote }}, items: [{key: ca.crt, path: ca.crt}], optional: true}}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
        {{- end }}
{{- end }}
{{- end }}

{{/* The fields of a Job that runs a step of weave_installer.jobs.uninstall. The arguments are the context, the step and the account. */}}
{{- define "weave-net.uninstallJob" -}}
{{- $step := index . 1 }}
{{- $account := index . 2 }}
{{- with index . 0 -}}
activeDeadlineSeconds: 240
template:
  metadata:
    labels: {app.kubernetes.io/component: uninstall}
  spec:
    restartPolicy: Never
    # The pod network is removed while this Job runs.
    hostNetwork: true
    serviceAccountName: {{ $account }}
    automountServiceAccountToken: false
    nodeSelector: {{- toYaml .Values.nodeSelector | nindent 6 }}
    tolerations: {{- include "weave-net.tolerationsOfJob" . | trim | nindent 6 }}
    {{- with include "weave-net.pullSecrets" . }}
    {{- . | trim | nindent 4 }}
    {{- end }}
    securityContext: {seccompProfile: {type: RuntimeDefault}, runAsUser: 56786, runAsGroup: 56786, runAsNonRoot: true, fsGroup: 56780}
    containers:
      - name: uninstall
        image: {{ include "weave-net.image" . | quote }}
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        command: [python3, -m, weave_installer.jobs.uninstall]
        args: [{{ $step }}, {{ .Release.Namespace | quote }}, {{ .Values.name }}]
        env:
          - {name: JOB_UID, valueFrom: {fieldRef: {fieldPath: "metadata.labels['batch.kubernetes.io/controller-uid']"}}}
          - {name: IMAGE, value: {{ include "weave-net.image" . | quote }}}
          - {name: CLEANUP_COMMAND, value: {{ include "weave-net.cleanupCommand" . | quote }}}
          {{- with include "weave-net.apiServerEnv" . }}
          {{- . | trim | nindent 10 }}
          {{- end }}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
        volumeMounts:
          - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
    volumes:
      {{- include "weave-net.tokenVolume" . | nindent 6 }}
{{- end }}
{{- end }}

{{/* The rules of a Role that each uninstall needs. The argument is the value `name`. */}}
{{- define "weave-net.uninstallRules" -}}
# The viewer and the pods of `helm test` must end while the pod network exists.
- {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ . }}-viewer], verbs: [delete]}
- {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ . }}-test], verbs: [delete]}
- {apiGroups: [""], resources: [pods], resourceNames: [{{ . }}-test], verbs: [delete]}
- {apiGroups: [""], resources: [pods], verbs: [list]}
- {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ . }}], verbs: [get]}
- {apiGroups: [""], resources: [configmaps], resourceNames: [{{ . }}], verbs: [delete]}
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
