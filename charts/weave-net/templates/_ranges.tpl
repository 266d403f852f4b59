{{/* Refuses unusable ranges when the chart is installed. The texts are those of the services (libs/model, usable.py). */}}

{{/* Not empty if a text has the form ADDRESS/LENGTH. The schema could only answer with this expression. */}}
{{- define "weave-net.looksLikeRange" -}}
{{- if regexMatch "^([0-9]{1,3}([.][0-9]{1,3}){3}|[0-9a-fA-F:]*:[0-9a-fA-F:]*)/(0|[1-9][0-9]{0,2})$" . }}true{{ end }}
{{- end }}

{{/*
Parses a range. The argument is a list: the name of the value, and the range. Stops the rendering if the range is invalid.
Returns JSON: the numbers between the dots or colons, the bits of each number, and the prefix length.
*/}}
{{- define "weave-net.range" -}}
{{- $name := index . 0 }}
{{- $range := index . 1 }}
{{- if not (include "weave-net.looksLikeRange" $range) }}
{{- fail (printf "%s: %s is not a range in CIDR form, such as 192.0.2.0/24, 192.0.2.7/32 or 2001:db8::/48." $name ($range | default "an empty text")) }}
{{- end }}
{{- $isSix := contains ":" $range }}
{{- $address := first (splitList "/" $range) }}
{{- $length := int (last (splitList "/" $range)) }}
{{- $words := splitList (ternary ":" "." $isSix) $address }}
{{- if contains "::" $address }}
{{- $halves := splitList "::" $address }}
{{- $left := ternary list (splitList ":" (first $halves)) (eq (first $halves) "") }}
{{- $right := ternary list (splitList ":" (last $halves)) (eq (last $halves) "") }}
{{- $words = $left }}
{{- range until (int (max 0 (sub 8 (add (len $left) (len $right))))) }}{{ $words = append $words "0" }}{{ end }}
{{- $words = concat $words $right }}
{{- if ne (len $halves) 2 }}{{ $words = list }}{{ end }}
{{- end }}
{{- if ne (len $words) (ternary 8 4 $isSix) }}{{ fail (printf "%s: %s is not a range in CIDR form." $name $range) }}{{ end }}
{{- $width := ternary 16 8 $isSix }}
{{- if gt $length (mul $width (len $words)) }}{{ fail (printf "%s: %s is not a range: the length is at most %d." $name $range (mul $width (len $words))) }}{{ end }}
{{- $numbers := list }}
{{- range $at, $word := $words }}
{{- if not (regexMatch (ternary "^[0-9a-fA-F]{1,4}$" "^(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])$" $isSix) $word) }}
{{- fail (printf "%s: %s is not a range: an address has no part %q." $name $range $word) }}
{{- end }}
{{- $number := int64 (ternary (printf "0x%s" $word) $word $isSix) }}
{{- if mod $number (int64 (include "weave-net.step" (list $length $at $width))) }}{{ fail (printf "%s: %s has host bits set; take the first address of the range." $name $range) }}{{ end }}
{{- $numbers = append $numbers $number }}
{{- end }}
{{- dict "numbers" $numbers "width" $width "length" $length | toJson }}
{{- end }}

{{/*
Returns the step between valid numbers at one position of a range, for example 16 for the second number of 10.32.0.0/12.
The argument is a list: the prefix length, the position, and the bits of each number.
*/}}
{{- define "weave-net.step" -}}
{{- $width := index . 2 }}
{{- $fixed := min $width (max 0 (sub (index . 0) (mul (index . 1) $width))) }}
{{- $step := 1 }}
{{- range until (int (sub $width $fixed)) }}{{ $step = mul $step 2 }}{{ end }}
{{- $step }}
{{- end }}

{{/* Not empty if two ranges begin with the same bits. The third item of the argument is the number of bits. */}}
{{- define "weave-net.beginAlike" -}}
{{- $one := index . 0 }}
{{- $other := index . 1 }}
{{- $length := int (index . 2) }}
{{- $isAlike := eq (int $one.width) (int $other.width) }}
{{- if $isAlike }}
{{- range $at, $number := $one.numbers }}
{{- $step := int64 (include "weave-net.step" (list $length $at (int $one.width))) }}
{{- if ne (div (int64 $number) $step) (div (int64 (index $other.numbers $at)) $step) }}{{ $isAlike = false }}{{ end }}
{{- end }}
{{- end }}
{{- ternary "yes" "" $isAlike }}
{{- end }}

{{/* The blocks that no host on a network can have an address of, as YAML. */}}
{{- define "weave-net.specialBlocks" -}}
"0.0.0.0/8": "addresses that mean this host"
"127.0.0.0/8": "loopback addresses"
"169.254.0.0/16": "link-local addresses"
"224.0.0.0/4": "multicast addresses"
"240.0.0.0/4": "reserved addresses"
"::/8": "loopback and other special addresses"
"fe80::/10": "link-local addresses"
"ff00::/8": "multicast addresses"
{{- end }}

{{/* Stops the rendering if pods cannot use a range. The argument is a list: the name of the value, and the range. */}}
{{- define "weave-net.usable" -}}
{{- $name := index . 0 }}
{{- $text := index . 1 }}
{{- $range := include "weave-net.range" . | fromJson }}
{{- if gt (int $range.length) (ternary 126 30 (contains ":" $text)) }}{{ fail (printf "%s: %s is too small: at least 4 addresses are needed." $name $text) }}{{ end }}
{{- range $block, $what := include "weave-net.specialBlocks" . | fromYaml }}
{{- $special := include "weave-net.range" (list $name $block) | fromJson }}
{{- if include "weave-net.beginAlike" (list $range $special (min (int $range.length) (int $special.length))) }}
{{- fail (printf "%s: pods cannot use %s: %s holds %s." $name $text $block $what) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Stops the rendering if a default subnet is outside the ranges. */}}
{{- define "weave-net.subnetsInside" -}}
{{- range $text := .Values.ipam.defaultSubnets }}
{{- $ranges := $.Values.ipam.ranges | default (include "weave-net.recordedRanges" $ | default "10.32.0.0/12" | splitList ",") }}
{{- include "weave-net.usable" (list "ipam.defaultSubnets" $text) }}
{{- $subnet := include "weave-net.range" (list "ipam.defaultSubnets" $text) | fromJson }}
{{- $isInside := false }}
{{- range $ranges }}
{{- $range := include "weave-net.range" (list "ipam.ranges" .) | fromJson }}
{{- if and (ge (int $subnet.length) (int $range.length)) (include "weave-net.beginAlike" (list $subnet $range $range.length)) }}{{ $isInside = true }}{{ end }}
{{- end }}
{{- if not $isInside }}{{ fail (printf "ipam.defaultSubnets: %s is outside of ipam.ranges (%s)." $text (join ", " $ranges)) }}{{ end }}
{{- end }}
{{- end }}

{{/* The ranges that the agents have recorded as "revision:base64". */}}
{{- define "weave-net.recordedRanges" -}}
{{ dig "data" "ranges" "" (lookup "v1" "ConfigMap" .Release.Namespace .Values.name) | splitList ":" | last | b64dec }}
{{- end }}

{{/* Environment of gossip, ipam and the router. */}}
{{- define "weave-net.rangeEnv" -}}
{{- if .Values.ipam.ranges -}}
- {name: IPALLOC_RANGE, value: {{ join "," .Values.ipam.ranges | quote }}}
{{- else -}}
- {name: WEAVE_RANGE_FROM_CLUSTER, value: "true"}
{{- if .Values.ipam.defaultSubnets }}
- {name: WEAVE_FIRST_RANGE, value: "10.32.0.0/12"}
{{- end }}
{{- end }}
{{- end }}

{{/* Stops an upgrade that changes the range of a running cluster, unless it widens it. A second address family may come or go. */}}
{{- define "weave-net.rangesStay" -}}
{{- $agents := lookup "apps/v1" "DaemonSet" .Release.Namespace .Values.name }}
{{- $present := list }}
{{- if and .Values.ipam.ranges (gt (int (dig "status" "numberReady" 0 $agents)) 0) }}
{{- range dig "spec" "template" "spec" "containers" list $agents }}
{{- range .env }}{{ if eq .name "IPALLOC_RANGE" }}{{ $present = splitList "," .value }}{{ end }}{{ end }}
{{- end }}
{{- $record := include "weave-net.recordedRanges" . }}
{{- if and $record (not $present) }}{{ $present = splitList "," $record }}{{ end }}
{{- end }}
{{- range $old := $present }}
{{- range $new := $.Values.ipam.ranges }}
{{- $from := include "weave-net.range" (list "ipam.ranges" $old) | fromJson }}
{{- $to := include "weave-net.range" (list "ipam.ranges" $new) | fromJson }}
{{- if ne (contains ":" $old) (contains ":" $new) }}
{{- if eq (len (concat $present $.Values.ipam.ranges)) 2 }}
{{- fail (printf "ipam.ranges: the running cluster uses only %s; to add %s, give both." $old $new) }}
{{- end }}
{{- else if or (gt (int $to.length) (int $from.length)) (not (include "weave-net.beginAlike" (list $from $to $to.length))) }}
{{- fail (printf "ipam.ranges: the running cluster uses %s and cannot change to %s; give a range that contains it, or uninstall weave-net first." $old $new) }}
{{- else if lt (int $to.length) (int $from.length) }}
{{- range $node := dig "items" list (lookup "v1" "Node" "" "") }}
{{- range dig "status" "addresses" list $node }}
{{- if hasSuffix "IP" .type }}
{{- $host := include "weave-net.range" (list "Node" (printf "%s/%d" .address (contains ":" .address | ternary 128 32))) | fromJson }}
{{- if include "weave-net.beginAlike" (list $host $to $to.length) }}
{{- fail (printf "ipam.ranges: %s contains %s of the Node %s; give a range without Nodes." $new .address $node.metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
