{{/*
Gives absent values their defaults. Each template begins with this. `helm upgrade --reuse-values` replaces values.yaml
by that of the former chart, and a template cannot read this file. So `make chart` copies it to defaults.json.
*/}}
{{- define "weave-net.defaults" -}}
{{- include "weave-net.fill" (list .Values (.Files.Get "defaults.json" | mustFromJson) "") }}
{{- end }}

{{/* The argument is a list: values, their defaults, and their path. `merge` would also replace `false` and 0. */}}
{{- define "weave-net.fill" -}}
{{- $values := index . 0 }}
{{- /* Users remove these, or keys in them, with `null`. Without reserveMtu, running pods have the full MTU and need it. */}}
{{- $mayBeAbsent := list "nodeSelector" "tolerations" "priorityClassName" "metrics.dashboards.labels" "reserveMtu" }}
{{- range $key, $default := index . 1 }}
{{- $path := print (index $ 2) $key }}
{{- if has $path $mayBeAbsent }}
{{- else if not (hasKey $values $key) }}
{{- $_ := set $values $key $default }}
{{- else if and (kindIs "map" $default) (kindIs "map" (get $values $key)) }}
{{- include "weave-net.fill" (list (get $values $key) $default (print $path ".")) }}
{{- end }}
{{- end }}
{{- end }}
