{{- include "weave-net.defaults" . -}}
{{- if include "weave-net.uninstallsByJob" . }}
# This DaemonSet has no pods until the Job of weave-net-uninstall.yaml wakes it. They then clean the nodes with the values of this install.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Values.name }}-uninstall
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
{{ include "weave-net.cleaners" (list . (print .Values.name "-uninstall") (dict "weave-net.io/no-node" "true")) }}
{{- end }}
{{- if and (include "weave-net.hasHooks" .) (not (include "weave-net.reinstaller" .)) }}
{{- $name := print .Values.name "-cleanup" }}
{{- $hook := dict "helm.sh/hook" "post-delete" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" }}
---
{{ include "weave-net.hookAccount" (list . $name $hook) }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
{{ include "weave-net.cleaners" (list . $name dict) }}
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
  {{- include "weave-net.uninstallJob" (list . "finish" $name) | nindent 2 }}
{{- end }}
