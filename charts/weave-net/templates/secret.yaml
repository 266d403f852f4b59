{{- include "weave-net.defaults" . -}}
{{- if and .Values.mesh.secret.enabled (not .Values.mesh.secret.existingSecret) }}
{{- $kept := lookup "v1" "Secret" .Release.Namespace "weave-net-mesh" }}
apiVersion: v1
kind: Secret
metadata:
  name: weave-net-mesh
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
type: Opaque
data:
{{- if and $kept $kept.data }}
  {{- toYaml $kept.data | nindent 2 }}
{{- else }}
  password: {{ randAlphaNum 48 | b64enc }}
{{- end }}
{{- end }}
