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

{{/*
Not empty if the running agents are those of the first release. Their mesh links are unsigned, so they get no link to
new agents. All later charts set WEAVE_ENCRYPTION.
*/}}
{{- define "weave-net.restartsTogether" -}}
{{- $agents := lookup "apps/v1" "DaemonSet" .Release.Namespace .Values.name }}
{{- range dig "spec" "template" "spec" "containers" list $agents }}
{{- $names := list }}
{{- range .env }}{{ $names = append $names .name }}{{ end }}
{{- if and (eq .name "router") (not (has "WEAVE_ENCRYPTION" $names)) }}true{{ end }}
{{- end }}
{{- end }}

{{/*
Metadata for the right to change taints, while an agent without the container `weave` runs. After a rollback to such
agents, ours must still remove their taint as they stop. Kubernetes deletes the right with the ClusterRole weave-net.
*/}}
{{- define "weave-net.outlivesRollback" -}}
{{- $agents := lookup "apps/v1" "DaemonSet" .Release.Namespace .Values.name }}
{{- $names := list }}
{{- range dig "spec" "template" "spec" "containers" list $agents }}{{ $names = append $names .name }}{{ end }}
{{- $isStuck := lt (int (dig "status" "updatedNumberScheduled" 0 $agents)) (int (dig "status" "desiredNumberScheduled" 0 $agents)) }}
{{- if and $agents (or $isStuck (not (has "weave" $names))) }}
{{- with lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" .Values.name }}
  annotations: {helm.sh/resource-policy: keep}
  ownerReferences:
    - {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, name: {{ .metadata.name }}, uid: {{ .metadata.uid | quote }}}
{{- end }}
{{- end }}
{{- end }}
