{{/*
Not empty if the image is older than the ConfigMap of settings.yaml. Without the variables, it would let selected pods
leave with their node's address. An image that stays while the agents get this chart for the first time is such a one.
*/}}
{{- define "weave-net.needsVariables" -}}
{{- if regexMatch "^v?0[.][0-2][.]" (print .Values.image.tag) }}true{{ end }}
{{- $agents := lookup "apps/v1" "DaemonSet" .Release.Namespace .Values.name }}
{{- range dig "spec" "template" "spec" "containers" list $agents }}
{{- $names := list }}
{{- range .env }}{{ $names = append $names .name }}{{ end }}
{{- $staysTheSame := and (eq .name "router") (has (include "weave-net.image" $) (list (print .image) (print "docker.io/library/" .image))) }}
{{- if and $staysTheSame (not (has "WEAVE_LIVE_SETTINGS" $names)) }}true{{ end }}
{{- end }}
{{- end }}

{{/* The variables for the values of that ConfigMap. The argument is a list: the root, and `egress` or `policy`. */}}
{{- define "weave-net.settingsEnv" -}}
{{- $root := first . }}
{{- if not (include "weave-net.needsVariables" $root) }}
- {name: WEAVE_LIVE_SETTINGS, value: {{ $root.Release.Namespace }}/{{ $root.Values.name }}-settings}
{{- else if eq (last .) "egress" }}
- {name: WEAVE_EGRESS, value: {{ include "weave-net.egress" $root | quote }}}
{{- else }}
- {name: WEAVE_NAME_SERVERS, value: {{ join "," $root.Values.networkPolicy.nameServers | quote }}}
- {name: WEAVE_STAGING, value: {{ $root.Values.networkPolicy.staging | quote }}}
{{- with $root.Values.networkPolicy.record }}
- {name: WEAVE_RECORD, value: {{ join "," . | quote }}}
{{- end }}
{{- end }}
{{- end }}
