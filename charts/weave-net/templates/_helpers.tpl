{{/* A port that follows from the value `port`, as in weave_model.footprint. The argument is a list: the root context, and its use. */}}
{{- define "weave-net.port" -}}
{{- $port := int (first .).Values.port }}
{{- $offsets := eq $port 6783 | ternary (dict "router" 1 "npc" -2 "metrics" -1) (dict "router" 1 "npc" 4 "metrics" 5) }}
{{- add $port (get $offsets (last .)) }}
{{- end }}

{{- define "weave-net.portEnv" -}}
{{- if ne (int .Values.port) 6783 -}}
- {name: WEAVE_BASE_PORT, value: {{ .Values.port | quote }}}
{{- end }}
{{- end }}

{{- define "weave-net.labels" -}}
{{ include "weave-net.selector" . }}
app.kubernetes.io/version: {{ include "weave-net.labelValue" .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ include "weave-net.labelValue" (print .Chart.Name "-" .Chart.Version) }}
{{- end }}

{{/* Flux appends `+` and a digest to the version, and a parent chart may give any alias as the name. */}}
{{- define "weave-net.labelValue" -}}
{{ regexReplaceAll "[^A-Za-z0-9._-]" . "_" | trunc 63 | trimAll "._-" | quote }}
{{- end }}

{{- define "weave-net.selector" -}}
name: {{ .Values.name }}
{{- end }}

{{/*
`make publish` writes name and digest of its image into annotations of the chart. In the values,
`helm upgrade --reuse-values` would keep those of the former release.
Other charts name the image as its archive does. CRI-O refuses a short name, even for an image that it has.
*/}}
{{- define "weave-net.image" -}}
{{- $image := .Values.image }}
{{- $published := index .Chart.Annotations "weave-net.io/image-repository" | default "docker.io/library/weave-net" }}
{{- $repository := eq $image.repository "weave-net" | ternary $published $image.repository }}
{{- $digest := $image.digest }}
{{- if and (eq $repository $published) (not $image.tag) (not $digest) }}
{{- $digest = index .Chart.Annotations "weave-net.io/image-digest" }}
{{- end }}
{{- $repository }}:{{ $image.tag | default .Chart.AppVersion }}{{ with $digest }}@{{ . }}{{ end }}
{{- end }}

{{/* Not empty if Helm itself installs the chart. `helm template` sees no cluster. */}}
{{- define "weave-net.seesCluster" -}}
{{- if lookup "v1" "Namespace" "" "kube-system" }}true{{ end }}
{{- end }}

{{/* Not empty if the output has hooks. kubectl would run them at once. */}}
{{- define "weave-net.hasHooks" -}}
{{- if or .Values.alwaysRenderHooks (include "weave-net.seesCluster" .) }}true{{ end }}
{{- end }}

{{/* The keys that the taint of a node without a pod network may have, with spaces between: also that of the running agents. */}}
{{- define "weave-net.notReadyTaints" -}}
{{- $keys := list "weave-net.io/not-ready" .Values.kubernetes.notReadyTaint }}
{{- range dig "spec" "template" "spec" "containers" list (lookup "apps/v1" "DaemonSet" .Release.Namespace .Values.name) }}
{{- range .env }}{{ if eq .name "WEAVE_KUBE_NOT_READY_TAINT" }}{{ $keys = append $keys .value }}{{ end }}{{ end }}
{{- end }}
{{- $keys | compact | uniq | join " " }}
{{- end }}

{{/* The nodes of the agent and of sleeve. Both must also run where no other pod can be added. */}}
{{- define "weave-net.placement" -}}
{{- $tolerations := .Values.tolerations | default list -}}
{{- if not (has (dict "operator" "Exists") $tolerations) }}
{{- range splitList " " (include "weave-net.notReadyTaints" .) }}
{{- $tolerations = append $tolerations (dict "key" . "operator" "Exists") }}
{{- end }}
{{- end -}}
nodeSelector: {{- toYaml .Values.nodeSelector | nindent 2 }}
tolerations: {{- toYaml $tolerations | nindent 2 }}
{{- with .Values.affinity }}
affinity: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The argument is a list: the root context, and further defaults. With SELinux, `container_t` may not write to the host. */}}
{{- define "weave-net.podSecurityContext" -}}
{{- $context := merge (dict "seccompProfile" (dict "type" "RuntimeDefault") "seLinuxOptions" (dict "type" "spc_t")) (index . 1) }}
{{- if and (include "weave-net.leavesAppArmor" (first .)) (include "weave-net.hasAppArmorField" (first .)) }}
{{- $_ := set $context "appArmorProfile" (dict "type" "Unconfined") }}
{{- end }}
{{- range $key, $value := (index . 0).Values.podSecurityContext }}{{ $_ := set $context $key $value }}{{ end }}
{{- toYaml $context }}
{{- end }}

{{/*
The argument is a list: the root context, the name of the container, its user, and its capabilities.
There is no runAsGroup: with it, Docker leaves out the groups of the image, which open the sockets of other services.
A user other than root gets its capabilities from a file, which allowPrivilegeEscalation=false would forbid.
*/}}
{{- define "weave-net.securityContext" -}}
{{- $user := index . 2 }}
{{- $added := slice . 3 }}
{{- $context := dict "runAsUser" $user "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
{{- if $user }}{{ $_ := set $context "runAsNonRoot" true }}{{ end }}
{{- /* The group of its socket. DAC_OVERRIDE opens those of the others. */}}
{{- if eq (index . 1) "cni-shim" }}{{ $_ := set $context "runAsGroup" 56788 }}{{ end }}
{{- if $added }}{{ $_ := set $context.capabilities "add" $added }}{{ end }}
{{- if not (and $user $added) }}{{ $_ := set $context "allowPrivilegeEscalation" false }}{{ end }}
{{- range $key, $value := get (index . 0).Values.securityContext (index . 1) | default dict }}{{ $_ := set $context $key $value }}{{ end }}
{{- if $context.privileged }}{{ $_ := unset $context "allowPrivilegeEscalation" }}{{ end }}
{{- toYaml $context }}
{{- end }}

{{/* Mounts of every service. */}}
{{- define "weave-net.commonMounts" -}}
- {name: run, mountPath: /run/weave}
{{- if .Values.store.redis.caSecret }}
- {name: redis-ca, mountPath: /etc/weave/redis, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "weave-net.pullSecrets" -}}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{- range . }}
  - {name: {{ . | quote }}}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Tolerations of a pod that may run on any node that works. The agent tolerates all taints, also that of a node which
does not answer. Such a node is often the emptiest, so the scheduler would prefer it.
*/}}
{{- define "weave-net.tolerationsOfJob" -}}
{{- range list "not-ready" "unschedulable" "network-unavailable" "disk-pressure" "memory-pressure" "pid-pressure" }}
- {key: node.kubernetes.io/{{ . }}, operator: Exists}
{{- end }}
- {key: node-role.kubernetes.io/control-plane, operator: Exists}
- {key: CriticalAddonsOnly, operator: Exists}
{{- range splitList " " (include "weave-net.notReadyTaints" .) }}
- {key: {{ . | quote }}, operator: Exists}
{{- end }}
{{- with .Values.kubernetes.startupTaint }}
- {key: {{ . | quote }}, operator: Exists}
{{- end }}
{{- range .Values.tolerations }}
{{- if .key }}
- {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The value gatewayPods as the router reads it. */}}
{{- define "weave-net.gatewayPods" -}}
{{- $comma := "" }}
{{- range $pod := .Values.gatewayPods }}
{{- range $pod.networks }}{{ $comma }}{{ $pod.namespace }}/{{ $pod.name }}={{ . }}{{ $comma = "," }}{{ end }}
{{- end }}
{{- end }}

{{- define "weave-net.secretName" -}}
{{ .Values.mesh.secret.existingSecret | default (print .Values.name "-mesh") }}
{{- end }}

{{/* Not empty if a Redis runs in the agent pod. */}}
{{- define "weave-net.redisBeside" -}}
{{- if and (eq .Values.store.type "redis") (not .Values.store.redis.url) (not .Values.store.redis.existingSecret) -}}
true
{{- end -}}
{{- end }}

{{/* Environment of services with state: the address of the store. */}}
{{- define "weave-net.storeEnv" -}}
{{- if eq .Values.store.type "redis" }}
{{- if .Values.store.redis.caSecret }}
- {name: SSL_CERT_FILE, value: /etc/weave/redis/ca.crt}
{{- end }}
{{- if .Values.store.redis.existingSecret }}
- name: WEAVE_STORE_URL
  valueFrom: {secretKeyRef: {name: {{ .Values.store.redis.existingSecret | quote }}, key: url}}
{{- else }}
- {name: WEAVE_STORE_URL, value: {{ .Values.store.redis.url | default "unix:///run/weave/redis/redis.sock" | quote }}}
{{- end }}
{{- end }}
{{- end }}

{{/* Environment of containers that use the API server. */}}
{{- define "weave-net.apiServerEnv" -}}
{{- with .Values.kubernetes.apiServer }}
- {name: WEAVE_KUBE_API_SERVER, value: {{ . | quote }}}
{{- end }}
{{- end }}

{{- define "weave-net.tokenVolume" -}}
- name: api-access
  projected:
    defaultMode: 0440
    sources:
      - serviceAccountToken: {path: token, expirationSeconds: 3607}
      - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
      - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
{{- end }}

{{/* Environment of the services that serve the metrics of all. gossip also needs the list for the status. */}}
{{- define "weave-net.metricsEnv" -}}
{{- $services := list "gossip=127.0.0.1:6786" "ipam=127.0.0.1:6787" (print "router=127.0.0.1:" (include "weave-net.port" (list . "router"))) "cni-shim=127.0.0.1:6788" "weave=127.0.0.1:6780" }}
{{- if .Values.networkPolicy.enabled }}
{{- $services = append $services (print "npc=127.0.0.1:" (include "weave-net.port" (list . "npc"))) }}
{{- end }}
{{- if or .Values.api.remote.enabled .Values.web.enabled }}
{{- $services = append $services "remote=127.0.0.1:6791" }}
{{- end }}
{{- if .Values.metrics.enabled }}
- {name: WEAVE_METRICS_ADDR, value: ":{{ include "weave-net.port" (list . "metrics") }}"}
{{- end }}
- {name: WEAVE_METRICS_OF, value: {{ join "," $services | quote }}}
{{- end }}

{{/* Environment of every service. */}}
{{- define "weave-net.commonEnv" -}}
- {name: WEAVE_LOG_LEVEL, value: {{ .Values.log.level }}}
- {name: WEAVE_LOG_FORMAT, value: {{ .Values.log.format }}}
{{- with include "weave-net.portEnv" . }}
{{ . }}
{{- end }}
{{- with .Values.migration.from }}
- {name: WEAVE_MIGRATION_FROM, value: {{ . | quote }}}
{{- end }}
{{- with .Values.otlpEndpoint }}
- {name: OTEL_EXPORTER_OTLP_ENDPOINT, value: {{ . | quote }}}
- {name: WEAVE_OTLP_SIGNALS, value: {{ join "," $.Values.otlpSignals | quote }}}
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Probes over loopback. The argument is the port. A service restarts only after two minutes without an answer. */}}
{{- define "weave-net.probes" -}}
startupProbe:
  httpGet: {host: 127.0.0.1, port: {{ . }}, path: /healthz}
  # No service starts faster, and each failed probe would be a warning Event.
  initialDelaySeconds: 3
  periodSeconds: 1
  # Among thousands of nodes, a start keeps a slow machine busy for more than a minute.
  timeoutSeconds: 5
  failureThreshold: 120
readinessProbe:
  httpGet: {host: 127.0.0.1, port: {{ . }}, path: /readyz}
  initialDelaySeconds: 5
  periodSeconds: 2
  timeoutSeconds: 5
livenessProbe:
  httpGet: {host: 127.0.0.1, port: {{ . }}, path: /healthz}
  periodSeconds: 20
  timeoutSeconds: 10
  failureThreshold: 6
{{- end }}

{{/* Resources of one service. The argument is a list: the root context, and the name of the service. */}}
{{- define "weave-net.resources" -}}
{{- $root := index . 0 }}
{{- /* What 1,000 nodes add, from `make bench-scale`. */}}
{{- $nodes := $root.Values.expectedNodes | default 0 }}
{{- $mib := div (mul $nodes (get (dict "gossip" 24 "ipam" 8 "router" 24 "npc" 56 "weave" 8) (index . 1) | default 0)) 1000 }}
{{- $cpu := div (mul $nodes (get (dict "gossip" 10 "router" 50 "npc" 10) (index . 1) | default 0)) 1000 }}
{{- $default := dict "requests" (dict "cpu" (printf "%dm" (add 20 $cpu)) "memory" (printf "%dMi" (add 48 $mib))) }}
{{- if eq (index . 1) "remote" }}
{{- /* Other hosts decide how much it needs. It must not take the memory of the node. */}}
{{- $default = set $default "limits" (dict "memory" "512Mi") }}
{{- end }}
{{- if eq (index . 1) "weave" }}
{{- $default = dict "requests" (dict "cpu" "5m" "memory" (printf "%dMi" (add 32 $mib))) }}
{{- end }}
{{- if eq (index . 1) "sleeve" }}
{{- /* Packets wait for this process. */}}
{{- $default = dict "requests" (dict "cpu" "100m" "memory" "16Mi") }}
{{- end }}
{{- toYaml (get ($root.Values.resources | default dict) (index . 1) | default $default) }}
{{- end }}

{{/* YAML reads `on` and `off` without quotes as true and false. `enabled` is the former name of `mode`. */}}
{{- define "weave-net.encryption" -}}
{{- $mode := .Values.encryption }}
{{- if kindIs "map" $mode }}{{ $mode = dig "mode" $mode.enabled $mode }}{{ end }}
{{- if kindIs "bool" $mode }}{{ ternary "on" "off" $mode }}{{ else }}{{ $mode }}{{ end }}
{{- end }}

{{/* `true` or `false`: whether the MTU of pods leaves room for encryption. */}}
{{- define "weave-net.reservesMtu" -}}
{{- $wanted := .Values.reserveMtu | default false }}
{{- if kindIs "map" .Values.encryption }}{{ $wanted = dig "reserveMtu" $wanted .Values.encryption }}{{ end }}
{{- and $wanted .Values.mesh.secret.enabled (not .Values.direct) (ne (toString .Values.fastPath) "auto") }}
{{- end }}

{{/*
Not empty if a node may get encrypted packets. On the way to `off` the other nodes still send some, so the upgrade
after that one removes what encryption needs.
*/}}
{{- define "weave-net.encrypts" -}}
{{- $modes := list (include "weave-net.encryption" .) }}
{{- $agents := lookup "apps/v1" "DaemonSet" .Release.Namespace .Values.name }}
{{- range dig "spec" "template" "spec" "containers" list $agents }}
{{- range .env }}{{ if eq .name "WEAVE_ENCRYPTION" }}{{ $modes = append $modes .value }}{{ end }}{{ end }}
{{- end }}
{{- if without $modes "off" }}true{{ end }}
{{- end }}
