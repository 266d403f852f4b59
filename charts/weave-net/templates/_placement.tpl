{{/*
Stops an upgrade that takes the agent off a Node. Kubernetes ends all such agents at once, and reports a successful
rollout.
*/}}
{{- define "weave-net.agentsStay" -}}
{{- with dig "spec" "template" "spec" dict (lookup "apps/v1" "DaemonSet" .Release.Namespace .Values.name) }}
{{- $present := . }}
{{- $wanted := include "weave-net.placement" $ | fromYaml }}
{{- $changed := list }}
{{- range list "nodeSelector" "affinity" "tolerations" }}
{{- if not (deepEqual (get $present . | default "") (get $wanted . | default "")) }}{{ $changed = append $changed . }}{{ end }}
{{- end }}
{{- if $changed }}
{{- $left := list }}
{{- range dig "items" list (lookup "v1" "Node" "" "") }}
{{- if and (include "weave-net.fits" (list $present .)) (not (include "weave-net.fits" (list $wanted .))) }}{{ $left = append $left .metadata.name }}{{ end }}
{{- end }}
{{- $unconfirmed := $left }}
{{- range $.Values.removeAgentFrom }}{{ $unconfirmed = without $unconfirmed . }}{{ end }}
{{- if $unconfirmed }}
{{- fail (printf "%s: this takes the agent off nodes, such as %s, which then get no new pods; correct it, or confirm it with --set 'removeAgentFrom={%s}'." (join ", " $changed) (first $unconfirmed) (join "," $left)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Not empty if a DaemonSet creates a pod on a Node. The argument is a list: the spec of the pod, and the Node. */}}
{{- define "weave-net.fits" -}}
{{- $pod := first . }}
{{- $node := last . }}
{{- $labels := $node.metadata.labels | default dict }}
{{- $fits := true }}
{{- range $key, $value := $pod.nodeSelector }}
{{- if not (include "weave-net.meets" (list $labels (dict "key" $key "operator" "In" "values" (list (toString $value))))) }}{{ $fits = false }}{{ end }}
{{- end }}
{{- with (($pod.affinity).nodeAffinity).requiredDuringSchedulingIgnoredDuringExecution }}
{{- $hasTerm := false }}
{{- range .nodeSelectorTerms }}
{{- $holds := or .matchExpressions .matchFields }}
{{- range .matchExpressions }}{{ if not (include "weave-net.meets" (list $labels .)) }}{{ $holds = false }}{{ end }}{{ end }}
{{- range .matchFields }}{{ if not (include "weave-net.meets" (list (dict "metadata.name" $node.metadata.name) .)) }}{{ $holds = false }}{{ end }}{{ end }}
{{- if $holds }}{{ $hasTerm = true }}{{ end }}
{{- end }}
{{- if not $hasTerm }}{{ $fits = false }}{{ end }}
{{- end }}
{{- range $taint := ($node.spec).taints }}
{{- /* Kubernetes adds tolerations for these to each pod of a DaemonSet. */}}
{{- $isTolerated := regexMatch "^node.kubernetes.io/((not-ready|unreachable):NoExecute|((disk|memory|pid)-pressure|unschedulable|network-unavailable):NoSchedule)$|:PreferNoSchedule$" (print .key ":" .effect) }}
{{- range $pod.tolerations }}
{{- $hasValue := or (eq (.operator | default "") "Exists") (eq (.value | default "") ($taint.value | default "")) }}
{{- if and $hasValue (eq (.key | default $taint.key) $taint.key) (eq (.effect | default $taint.effect) $taint.effect) }}{{ $isTolerated = true }}{{ end }}
{{- end }}
{{- if not $isTolerated }}{{ $fits = false }}{{ end }}
{{- end }}
{{- if $fits }}true{{ end }}
{{- end }}

{{/* Not empty if labels meet a requirement of a node selector. The argument is a list of these two. */}}
{{- define "weave-net.meets" -}}
{{- $rule := last . }}
{{- $exists := hasKey (first .) $rule.key }}
{{- $value := get (first .) $rule.key }}
{{- $values := $rule.values | default list | toStrings }}
{{- $isIn := and $exists (has $value $values) }}
{{- $isNumber := regexMatch "^-?[0-9]+$" $value }}
{{- $bound := first $values | default "" | atoi }}
{{- $results := dict "In" $isIn "NotIn" (not $isIn) "Exists" $exists "DoesNotExist" (not $exists) "Gt" (and $isNumber (gt (atoi $value) $bound)) "Lt" (and $isNumber (lt (atoi $value) $bound)) }}
{{- if get $results (toString $rule.operator) }}true{{ end }}
{{- end }}
