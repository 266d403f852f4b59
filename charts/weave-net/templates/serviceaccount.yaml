{{- include "weave-net.defaults" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Values.name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
# Only gossip and npc get a token, through the volume api-access.
automountServiceAccountToken: false
