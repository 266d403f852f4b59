{{/* The value `egress` as JSON, with `addresses` that have no prefix length, and `to` that has one. */}}
{{- define "weave-net.egressEntries" -}}
{{- $entries := list }}
{{- range .Values.egress }}
{{- $addresses := list }}
{{- range .addresses }}
{{- $length := contains ":" . | ternary "/128" "/32" }}
{{- $addresses = append $addresses (trimSuffix $length .) }}
{{- if not (include "weave-net.looksLikeRange" (print (last $addresses) $length)) }}
{{- fail (printf "egress: %q: addresses takes single IP addresses, such as 192.0.2.10; list each one." .) }}
{{- end }}
{{- end }}
{{- $to := list }}
{{- range .to }}
{{- $to = append $to (contains "/" . | ternary . (print . (contains ":" . | ternary "/128" "/32"))) }}
{{- if not (include "weave-net.looksLikeRange" (last $to)) }}
{{- fail (printf "egress: %q: `to` takes IP addresses and networks such as 198.51.100.0/24, without names or ports; to allow only some names, leave it out and use a policy with domainNames (docs/egress.md)." .) }}
{{- end }}
{{- end }}
{{- $entries = append $entries (dict "namespace" .namespace "name" .name "addresses" $addresses "to" $to) }}
{{- end }}
{{- toJson $entries }}
{{- end }}

{{/* The value `egress` in the form of the router's option. */}}
{{- define "weave-net.egress" -}}
{{- $entries := list }}
{{- range include "weave-net.egressEntries" . | fromJsonArray }}
{{- $to := empty .to | ternary "" (print "@" (join "+" .to)) }}
{{- $entries = append $entries (printf "%s/%s=%s%s" .namespace (.name | default "*") (join "+" .addresses) $to) }}
{{- end }}
{{- join "," $entries }}
{{- end }}

{{/* Stops the rendering if the router would refuse the value `egress`. */}}
{{- define "weave-net.validateEgress" -}}
{{- $earlier := list }}
{{- range $entry := include "weave-net.egressEntries" . | fromJsonArray }}
{{- $pods := $.Values.ipam.ranges | default (include "weave-net.recordedRanges" $ | splitList "," | compact) }}
{{- $pods = concat $pods ($.Values.migration.from | nospace | splitList "," | compact) }}
{{- $name := $entry.name | default "*" }}
{{- $seen := list }}
{{- range $text := $entry.addresses }}
{{- $host := printf "%s/%d" $text (ternary 128 32 (contains ":" $text)) }}
{{- $address := include "weave-net.range" (list "egress" $host) }}
{{- if has $address $seen }}{{ fail (printf "egress: %s is there twice; give it once." $text) }}{{ end }}
{{- $seen = append $seen $address }}
{{- range $block, $what := include "weave-net.specialBlocks" . | fromYaml }}
{{- if include "weave-net.isInside" (list $host $block) }}{{ fail (printf "egress: %s cannot be a source address: %s holds %s." $text $block $what) }}{{ end }}
{{- end }}
{{- range $pods }}
{{- if include "weave-net.isInside" (list $host .) }}{{ fail (printf "egress: %s is inside the address range of pods, %s; take an address of the nodes' network." $text .) }}{{ end }}
{{- end }}
{{- end }}
{{- range $network := $entry.to }}
{{- $_ := include "weave-net.range" (list "egress" $network) }}
{{- range $pods }}
{{- if include "weave-net.isInside" (list $network .) }}{{ fail (printf "egress: %s is inside the address range of pods, %s; `to` takes networks outside the cluster." $network .) }}{{ end }}
{{- end }}
{{- end }}
{{- range $first := $earlier }}
{{- if and (eq $first.namespace $entry.namespace) (has ($first.name | default "*") (list "*" $name)) }}
{{- $covered := list }}
{{- range $network := $entry.to }}
{{- range $first.to }}{{ if include "weave-net.isInside" (list $network .) }}{{ $covered = append $covered $network }}{{ end }}{{ end }}
{{- end }}
{{- if or (empty $first.to) (and $entry.to (eq (len (uniq $covered)) (len (uniq $entry.to)))) }}
{{- fail (printf "egress: the entry for %s/%s with %s would never apply, because that with %s comes first; put the narrower entry first, or join them." $entry.namespace $name (first $entry.addresses) (first $first.addresses)) }}
{{- end }}
{{- end }}
{{- end }}
{{- $earlier = append $earlier $entry }}
{{- end }}
{{- end }}

{{/* Not empty if the first range of the list is inside the second one. */}}
{{- define "weave-net.isInside" -}}
{{- $inner := include "weave-net.range" (list "egress" (index . 0)) | fromJson }}
{{- $outer := include "weave-net.range" (list "egress" (index . 1)) | fromJson }}
{{- if ge (int $inner.length) (int $outer.length) }}{{ include "weave-net.beginAlike" (list $inner $outer $outer.length) }}{{ end }}
{{- end }}
