{{- include "weave-net.defaults" . -}}
{{- /* No cluster has this API. scripts/render-chart names it, to write weave-net-uninstall.yaml. */}}
{{- if .Capabilities.APIVersions.Has "weave-net.io/uninstall" }}
{{- $name := print .Values.name "-uninstall" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
rules:
  {{- include "weave-net.uninstallRules" .Values.name | nindent 2 }}
  # The Job ends the agents, and wakes the DaemonSet that cleans the nodes.
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ .Values.name }}, {{ .Values.name }}-sleeve], verbs: [delete]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ .Values.name }}-settings], verbs: [delete]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ $name }}], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
spec:
  suspend: true
  # The 31st of February, in case a tool resumes all CronJobs.
  schedule: "0 0 31 2 *"
  jobTemplate:
    spec:
      # The Job stays for an hour. Its log names the nodes that are not clean.
      ttlSecondsAfterFinished: 3600
      backoffLimit: 0
      {{- include "weave-net.uninstallJob" (list . "all" $name) | nindent 6 }}
{{- end }}
