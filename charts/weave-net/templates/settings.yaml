{{- include "weave-net.defaults" . -}}
# The values that apply without a restart. The agents may only read them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Values.name }}-settings
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
data:
  egress: {{ include "weave-net.egress" . | quote }}
  nameServers: {{ join "," .Values.networkPolicy.nameServers | quote }}
  record: {{ join "," .Values.networkPolicy.record | quote }}
  staging: {{ .Values.networkPolicy.staging | quote }}
