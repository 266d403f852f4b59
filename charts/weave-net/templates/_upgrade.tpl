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

{{/* Stops the rendering if the image, or an agent that runs, is too old. weave_model.version has the same release. */}}
{{- define "weave-net.skipsNoRelease" -}}
{{- $oldest := "0.4.0" }}
{{- $tooOld := printf "<%s-0" $oldest }}
{{- $advice := printf "upgrade to %s first, with the chart and the manual of that release, and let its rollout finish." $oldest }}
{{- $wanted := include "weave-net.releaseOfImage" (include "weave-net.image" .) }}
{{- if and .Values.image.tag $wanted (semverCompare $tooOld $wanted) }}
{{- fail (printf "image.tag=%s: this chart cannot run that release; remove the value. If the cluster runs it, %s" .Values.image.tag $advice) }}
{{- end }}
{{- $agents := lookup "apps/v1" "DaemonSet" .Release.Namespace .Values.name }}
{{- $pods := dict (print "DaemonSet " .Values.name) (dig "spec" "template" dict $agents) }}
{{- if lt (int (dig "status" "updatedNumberScheduled" 0 $agents)) (int (dig "status" "currentNumberScheduled" 0 $agents)) }}
{{- range dig "items" list (lookup "v1" "Pod" .Release.Namespace "") }}
{{- /* The pod of a dead node stays for ever after its deletion. */}}
{{- if and (eq (dig "metadata" "labels" "name" "" .) $.Values.name) (not .metadata.deletionTimestamp) }}
{{- $_ := set $pods (print "pod " .metadata.name) . }}
{{- end }}
{{- end }}
{{- end }}
{{- range $name, $pod := $pods }}
{{- $ofChart := regexFind "^[0-9]([.](0|[1-9][0-9]{0,3})){2}" (dig "metadata" "labels" "app.kubernetes.io/version" "" $pod) }}
{{- range dig "spec" "containers" list $pod }}
{{- $version := include "weave-net.releaseOfImage" (.image | default "") | default $ofChart }}
{{- /* The pods of Weave Net have the same name, but no container gossip. */}}
{{- if and (eq (.name | default "") "gossip") $version (semverCompare $tooOld $version) }}
{{- fail (printf "the %s runs %s, which is too old for a live upgrade to %s; %s" $name $version $.Chart.AppVersion $advice) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Returns the release that an image names, such as 0.4.0. It is empty for another name than weave-net, or a custom tag. */}}
{{- define "weave-net.releaseOfImage" -}}
{{- regexFind "^weave-net:v?[0-9]([.](0|[1-9][0-9]{0,3})){2}(-dev.*|@.*)?$" (base .) | regexFind "[0-9]+[.][0-9]+[.][0-9]+" }}
{{- end }}
