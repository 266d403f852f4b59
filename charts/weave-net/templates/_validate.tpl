{{/* Stops the rendering if values contradict each other. values.schema.json checks types and formats. */}}
{{- define "weave-net.validate" -}}
{{- if eq (toString .Values.enabled) "false" }}
{{- fail (printf "enabled=false: only a parent chart can leave weave-net out; give its dependency `condition: %s.enabled`." .Chart.Name) }}
{{- end }}
{{- include "weave-net.skipsNoRelease" . }}
{{- include "weave-net.validateSizes" . }}
{{- $encryption := include "weave-net.encryption" . }}
{{- if and (ne $encryption "off") (not .Values.mesh.secret.enabled) }}
{{- fail (printf "encryption=%s with mesh.secret.enabled=false: any host could give itself a key; set mesh.secret.enabled=true." $encryption) }}
{{- end }}
{{- if and (ne $encryption "off") .Values.direct }}
{{- fail (printf "encryption=%s with direct=true: packets without a tunnel cannot be encrypted; set direct=false." $encryption) }}
{{- end }}
{{- range .Values.trustedSubnets }}{{ $_ := include "weave-net.range" (list "trustedSubnets" .) }}{{ end }}
{{- range .Values.nonMasqueradeCidrs }}{{ $_ := include "weave-net.range" (list "nonMasqueradeCidrs" .) }}{{ end }}
{{- range .Values.gatewayPods }}{{ range .networks }}{{ $_ := include "weave-net.range" (list "gatewayPods" .) }}{{ end }}{{ end }}
{{- range .Values.networkPolicy.nameServers }}{{ if contains ":" . }}{{ $_ := include "weave-net.range" (list "networkPolicy.nameServers" (print . "/128")) }}{{ end }}{{ end }}
{{- if and .Values.image.digest (contains "@" (print .Values.image.repository .Values.image.tag)) }}
{{- fail "image.digest is set, and image.repository or image.tag has a digest, too; give it once." }}
{{- end }}
{{- if hasKey .Values.podLabels "name" }}
{{- fail "podLabels.name: the DaemonSet selects its pods by this label; choose another key." }}
{{- end }}
{{- include "weave-net.onePerFamily" (list "ipam.ranges" .Values.ipam.ranges) }}
{{- include "weave-net.onePerFamily" (list "ipam.defaultSubnets" .Values.ipam.defaultSubnets) }}
{{- range .Values.ipam.ranges }}{{ include "weave-net.usable" (list "ipam.ranges" .) }}{{ end }}
{{- include "weave-net.validateFootprint" . }}
{{- include (empty .Values.migration.from | ternary "weave-net.validateFinish" "weave-net.validateMigration") . }}
{{- include "weave-net.subnetsInside" . }}
{{- include "weave-net.validateEgress" . }}
{{- include "weave-net.rangesStay" . }}
{{- include "weave-net.agentsStay" . }}
{{- if eq (int .Values.mesh.connLimit) 1 }}
{{- fail "mesh.connLimit=1: with one link per node the mesh splits into pairs; set 0 (no limit) or at least 2." }}
{{- end }}
{{- range $name, $folder := dict "cni.binDir" .Values.cni.binDir "cni.confDir" .Values.cni.confDir }}
{{- if regexMatch "^/(|proc|sys|dev|run/weave|var/lib/weave)(/|$)" (clean $folder) }}
{{- fail (printf "%s=%s: expected a folder for files, such as /opt/cni/bin." $name $folder) }}
{{- end }}
{{- end }}
{{- if not (regexMatch "^(|([a-z0-9.-]+/)?[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?)$" .Values.kubernetes.startupTaint) }}
{{- fail (printf "kubernetes.startupTaint=%s: expected only the key of a taint, such as example.com/not-ready." .Values.kubernetes.startupTaint) }}
{{- end }}
{{- $notReady := .Values.kubernetes.notReadyTaint }}
{{- if or (not (regexMatch "^([a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?/)?[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?$" $notReady)) (regexMatch "^node[a-z.-]*[.]kubernetes[.]io/" $notReady) }}
{{- fail (printf "kubernetes.notReadyTaint=%s: expected only the key of a taint that Kubernetes itself does not use, such as readiness.k8s.io/weave-net." $notReady) }}
{{- end }}
{{- $hasIpv6 := contains ":" (join "," .Values.ipam.ranges) }}
{{- if and $hasIpv6 (gt (int .Values.mtu) 0) (lt (int .Values.mtu) 1280) }}
{{- fail (printf "mtu=%d: IPv6 needs at least 1280; raise mtu, set it to 0, or take the IPv6 range out of ipam.ranges." (int .Values.mtu)) }}
{{- end }}
{{- if and (not .Values.mesh.secret.enabled) .Values.mesh.secret.existingSecret }}
{{- fail (printf "mesh.secret.existingSecret=%s with mesh.secret.enabled=false: the Secret would not be used; set mesh.secret.enabled=true, or leave the name empty." .Values.mesh.secret.existingSecret) }}
{{- end }}
{{- if eq .Values.mesh.secret.existingSecret (print .Values.name "-mesh") }}
{{- $present := lookup "v1" "Secret" .Release.Namespace (print .Values.name "-mesh") }}
{{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $present) .Release.Name }}
{{- fail (printf "mesh.secret.existingSecret=%s-mesh: Helm has created this Secret and would delete it now; copy it to another name, and set this name." .Values.name) }}
{{- end }}
{{- end }}
{{- if and (eq .Values.store.type "sqlite") .Values.store.redis.url }}
{{- fail "store.redis.url is set with store.type=sqlite: the Redis would not be used; set store.type=redis or leave the url empty." }}
{{- end }}
{{- if and (eq .Values.store.type "sqlite") .Values.store.redis.existingSecret }}
{{- fail (printf "store.redis.existingSecret=%s with store.type=sqlite: the Redis would not be used; set store.type=redis or leave the name empty." .Values.store.redis.existingSecret) }}
{{- end }}
{{- if and .Values.store.redis.url .Values.store.redis.existingSecret }}
{{- fail (printf "store.redis.url is set as well as store.redis.existingSecret=%s: one of them would not be used; leave one empty." .Values.store.redis.existingSecret) }}
{{- end }}
{{- /* Credentials are before the first slash. The path of a unix:// address may contain an @. */}}
{{- if regexMatch "^rediss?://[^/]*@|[?&]password=" .Values.store.redis.url }}
{{- fail "store.redis.url holds a user or a password, which everyone with access to the DaemonSet can see; put the whole address into the key `url` of a Secret, and set store.redis.existingSecret to its name." }}
{{- end }}
{{- if and .Values.api.remote.enabled (not .Values.api.remote.existingSecret) }}
{{- fail "api.remote.enabled=true without api.remote.existingSecret: the nodes have no certificate; set it to the name of a Secret with tls.crt, tls.key and ca.crt." }}
{{- end }}
{{- if and (not .Values.api.remote.enabled) .Values.api.remote.existingSecret }}
{{- fail (printf "api.remote.existingSecret=%s with api.remote.enabled=false: the Secret would not be used; set api.remote.enabled=true, or leave the name empty." .Values.api.remote.existingSecret) }}
{{- end }}
{{- if and .Values.web.enabled .Values.web.existingSecret (not .Values.api.remote.enabled) }}
{{- fail "web.enabled=true with api.remote.enabled=false: no node would accept web.existingSecret; leave that name empty, or set api.remote.enabled=true." }}
{{- end }}
{{- if and .Values.web.enabled .Values.api.remote.enabled (not .Values.web.existingSecret) }}
{{- fail "web.enabled=true without web.existingSecret: with api.remote.enabled=true the page needs a certificate of your CA; set it to the name of a Secret with tls.crt, tls.key and ca.crt." }}
{{- end }}
{{- if and (not .Values.web.enabled) .Values.web.existingSecret }}
{{- fail (printf "web.existingSecret=%s with web.enabled=false: the Secret would not be used; set web.enabled=true, or leave the name empty." .Values.web.existingSecret) }}
{{- end }}
{{- $values := include "weave-net.ownVariables" . | fromYaml }}
{{- $given := list }}
{{- range .Values.extraEnv }}
{{- if has .name $given }}{{ fail (printf "extraEnv: %s is there twice; give it once." .name) }}{{ end }}
{{- $given = append $given .name }}
{{- if hasKey $values .name }}
{{- $value := get $values .name }}
{{- fail (printf "extraEnv: the chart sets %s itself; %s." .name (ternary (print "use " $value) "leave it out" (ne $value ""))) }}
{{- end }}
{{- end }}
{{- range $name := list "podMonitor" "alerts" "dashboards" }}
{{- if and (get $.Values.metrics $name).enabled (not $.Values.metrics.enabled) }}
{{- fail (printf "metrics.%s.enabled=true with metrics.enabled=false: there are no metrics to read; set metrics.enabled=true." $name) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "weave-net.onePerFamily" -}}
{{- $name := index . 0 }}
{{- $four := list }}
{{- $six := list }}
{{- range index . 1 }}
{{- if contains ":" . }}{{ $six = append $six . }}{{ else }}{{ $four = append $four . }}{{ end }}
{{- end }}
{{- range list $four $six }}
{{- if gt (len .) 1 }}
{{- fail (printf "%s: %s are of one address family; give one range per family." $name (join " and " .)) }}
{{- end }}
{{- end }}
{{- end }}
