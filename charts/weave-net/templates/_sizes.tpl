{{/*
Stops the rendering if a value is too long for a variable or an argument. Linux starts no program with one above
128 KiB, its name included, so the container would only fail again and again.
*/}}
{{- define "weave-net.validateSizes" -}}
{{- $defaults := omit (.Files.Get "defaults.json" | mustFromJson) "egress" "gatewayPods" "extraEnv" }}
{{- /* These become other fields of a pod, or are in the ConfigMap of settings. */}}
{{- $defaults = omit $defaults "tolerations" "removeAgentFrom" "extraVolumes" "extraVolumeMounts" }}
{{- $_ := set $defaults "networkPolicy" (omit ($defaults.networkPolicy | default dict) "record" "nameServers") }}
{{- include "weave-net.checkSizes" (list .Values $defaults "") }}
{{- include "weave-net.checkSize" (list "gatewayPods" (include "weave-net.gatewayPods" .)) }}
{{- include "weave-net.checkSize" (list "image.pullSecrets with cni.confDir and cni.binDir" (print (include "weave-net.cleanupCommand" .) (include "weave-net.image" .))) }}
{{- /* The services refuse these earlier. The schema counts characters, and 32 of them stay below a year. */}}
{{- range $name, $limit := dict "mesh.clusterId" 253 "networkPolicy.nameGrace" 32 }}
{{- $text := dig (first (splitList "." $name)) (last (splitList "." $name)) "" (pick $.Values "mesh" "networkPolicy") }}
{{- if gt (len $text) $limit }}{{ fail (printf "%s: %d bytes, but the limit is %d; shorten it." $name (len $text) $limit) }}{{ end }}
{{- end }}
{{- range .Values.extraEnv }}
{{- include "weave-net.checkSize" (list (print "extraEnv " .name) (print .name (.value | default ""))) }}
{{- end }}
{{- end }}

{{/* The argument is a list: values, their defaults, and their path. A list becomes a text with commas. */}}
{{- define "weave-net.checkSizes" -}}
{{- range $key, $default := index . 1 }}
{{- $path := print (index $ 2) $key }}
{{- $value := get (index $ 0) $key }}
{{- if and (kindIs "map" $default) (kindIs "map" $value) }}
{{- include "weave-net.checkSizes" (list $value $default (print $path ".")) }}
{{- else if or (kindIs "string" $value) (kindIs "slice" $value) }}
{{- include "weave-net.checkSize" (list $path (join "," $value)) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The argument is a list: the name of a value, and its text. */}}
{{- define "weave-net.checkSize" -}}
{{- if gt (len (last .)) 131000 }}
{{- fail (printf "%s: %d bytes, but the limit is 131000, because Linux starts no program with a longer variable; shorten it, for example by joining neighbouring ranges." (first .) (len (last .))) }}
{{- end }}
{{- end }}
