{{- include "weave-net.defaults" . -}}
{{- if and (include "weave-net.hasHooks" .) (not (include "weave-net.reinstaller" .)) }}
# Tells all nodes to clean up before the release is deleted, and waits until they have confirmed it.
{{- $hook := dict "helm.sh/hook" "pre-delete" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" }}
{{- $account := include "weave-net.uninstallAccount" (list . $hook) }}
{{- /* Other tools have their own rules for hooks. */}}
{{- if include "weave-net.seesCluster" . }}
{{- include "weave-net.expiringAccount" (list . (print .Values.name "-uninstall") $hook $account) }}
{{- else }}
{{- $account }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Values.name }}-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
  # The Job stays for an hour. Its log names the nodes that did not clean up.
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "0" "helm.sh/hook-delete-policy" "before-hook-creation") $hook) | nindent 4 }}
spec:
  ttlSecondsAfterFinished: 3600
  backoffLimit: 2
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels: {app.kubernetes.io/component: uninstall}
    spec:
      restartPolicy: Never
      # The pod network is removed while this Job runs.
      hostNetwork: true
      serviceAccountName: {{ .Values.name }}-uninstall
      automountServiceAccountToken: false
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- include "weave-net.tolerationsOfJob" . | trim | nindent 8 }}
      {{- with include "weave-net.pullSecrets" . }}
      {{- . | trim | nindent 6 }}
      {{- end }}
      securityContext:
        seccompProfile: {type: RuntimeDefault}
        runAsUser: 56786
        runAsGroup: 56786
        runAsNonRoot: true
        fsGroup: 56780
      containers:
        - name: uninstall
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python3, -m, weave_gossip.kubernetes.uninstall]
          args: [{{ .Release.Namespace }}, {{ .Values.name }}, "name={{ .Values.name }}"]
          env:
            - {name: WEAVE_UNINSTALL_JOB, value: {{ .Values.name }}-uninstall}
            - {name: IMAGE, value: {{ include "weave-net.image" . | quote }}}
            - {name: CLEANUP_COMMAND, value: {{ include "weave-net.cleanupCommand" . | quote }}}
            {{- with include "weave-net.apiServerEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      volumes:
        {{- include "weave-net.tokenVolume" . | nindent 8 }}
{{- end }}

{{- define "weave-net.uninstallAccount" -}}
{{- $hook := index . 1 }}
{{- with index . 0 }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Values.name }}-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-2") $hook) | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Values.name }}-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-2") $hook) | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ .Values.name }}]
    verbs: [get, update, patch, delete]
  # In a large cluster, each node confirms with a ConfigMap of its own.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create, list]
  # Confirms the request where no agent can write.
  - apiGroups: [apps]
    resources: [daemonsets/status]
    resourceNames: [{{ .Values.name }}]
    verbs: [patch]
  # The pods of web.viewer must end while the network still exists.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ .Values.name }}-viewer]
    verbs: [delete]
  # So must those that `helm test` has left.
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [{{ .Values.name }}-test]
    verbs: [delete]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [{{ .Values.name }}-test]
    verbs: [delete]
  # Finds the nodes that run an agent.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  # Finds out whether Helm has started the Job.
  - apiGroups: [batch]
    resources: [jobs]
    resourceNames: [{{ .Values.name }}-uninstall]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Values.name }}-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Values.name }}-uninstall}
subjects:
  - {kind: ServiceAccount, name: {{ .Values.name }}-uninstall, namespace: {{ .Release.Namespace }}}
{{- end }}
{{- end }}
