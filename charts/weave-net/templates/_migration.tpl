{{/* The move from another pod network (docs/migration.md). Without a cluster, `lookup` finds nothing and the agents protect the pods. */}}

{{/* Which old network the DaemonSet in the argument runs, if any. The patterns are those of weave_kubernetes.old_networks. */}}
{{- define "weave-net.oldNetwork" -}}
{{- $found := "" }}
{{- $calico := false }}
{{- range $container := dig "spec" "template" "spec" "containers" list . }}
{{- range $image, $network := dict "weave-kube" "Weave Net" "flannel" "flannel" }}
{{- if regexMatch (printf "(^|[/-])%s(-(amd64|arm64|arm))?([:@][^/]*)?$" $image) ($container.image | default "") }}{{ $found = $network }}{{ end }}
{{- end }}
{{- if eq ($container.name | default "") "calico-node" }}{{ $calico = true }}{{ end }}
{{- end }}
{{- if $calico }}{{ $found = empty $found | ternary "Calico" "Canal" }}{{ end }}
{{- $found }}
{{- end }}

{{/* The value of a variable, or `true` if it has another source. The argument is a list: a DaemonSet, and the name. */}}
{{- define "weave-net.variableOf" -}}
{{- $found := "" }}
{{- range dig "spec" "template" "spec" "containers" list (first .) }}
{{- range .env }}{{ if eq .name (last $) }}{{ $found = .value | default (empty .valueFrom | ternary "" "true") }}{{ end }}{{ end }}
{{- end }}
{{- $found }}
{{- end }}

{{/* Not empty if Weave Net's DaemonSet in the argument has a password. Installers also refer to an empty one. One that cannot be read counts. */}}
{{- define "weave-net.hasPassword" -}}
{{- $namespace := .metadata.namespace }}
{{- range .spec.template.spec.containers }}
{{- $words := concat (.command | default list) (.args | default list) }}
{{- range .envFrom }}
{{- $source := lookup "v1" (empty .secretRef | ternary "ConfigMap" "Secret") $namespace (.secretRef | default .configMapRef).name }}
{{- if and (not .prefix) (dig "data" "WEAVE_PASSWORD" "" $source) }}true{{ end }}
{{- end }}
{{- range .env }}
{{- if eq .name "EXTRA_ARGS" }}{{ $words = append $words (.value | default "") }}{{ end }}
{{- if eq .name "WEAVE_PASSWORD" }}
{{- $secret := dig "valueFrom" "secretKeyRef" dict . }}
{{- if $secret }}
{{- if dig "data" (toString $secret.key) (not $secret.optional) (lookup "v1" "Secret" $namespace $secret.name) }}true{{ end }}
{{- else if or .value .valueFrom }}true{{ end }}
{{- end }}
{{- end }}
{{- if regexMatch "--password[= ][^ ]" (join " " $words) }}true{{ end }}
{{- end }}
{{- end }}

{{/* The old ranges if this upgrade finishes a migration, or repeats a finish that some node has not completed. */}}
{{- define "weave-net.finishes" -}}
{{- if not .Values.migration.from }}
{{- $ranges := include "weave-net.variableOf" (list (lookup "apps/v1" "DaemonSet" .Release.Namespace .Values.name) "WEAVE_MIGRATION_FROM") }}
{{- $record := dig "data" "migrated-from" "" (lookup "v1" "ConfigMap" .Release.Namespace .Values.name) | splitList ":" | last | b64dec }}
{{- if and $record (not $ranges) }}
{{- range dig "items" list (lookup "v1" "Node" "" "") }}
{{- if dig "metadata" "annotations" "weave-net.io/migration" "" . }}{{ $ranges = $record }}{{ end }}
{{- end }}
{{- end }}
{{- $ranges }}
{{- end }}
{{- end }}

{{/* Not empty if the old network is the flannel inside k3s. The upgrade that finishes may have dropped the value. */}}
{{- define "weave-net.fromK3s" -}}
{{- if .Values.migration.k3s }}true
{{- else if not .Values.migration.from }}
{{- include "weave-net.variableOf" (list (lookup "apps/v1" "DaemonSet" .Release.Namespace .Values.name) "WEAVE_MIGRATION_K3S") }}
{{- end }}
{{- end }}

{{/* The Nodes whose agent reports the part of k3s in the argument (weave_kubernetes.old_networks.k3s). */}}
{{- define "weave-net.nodesWithK3s" -}}
{{- $names := list }}
{{- range dig "items" list (lookup "v1" "Node" "" "") }}
{{- if has $ (dig "metadata" "annotations" "weave-net.io/k3s" "" . | splitList ",") }}{{ $names = append $names .metadata.name }}{{ end }}
{{- end }}
{{- join ", " $names }}
{{- end }}

{{/* A server of k3s whose arguments do not match the pattern in the argument (weave_kubernetes.old_networks.k3s). */}}
{{- define "weave-net.k3sServerWithout" -}}
{{- $found := "" }}
{{- range dig "items" list (lookup "v1" "Node" "" "") }}
{{- $words := dig "metadata" "annotations" "k3s.io/node-args" "" . | nospace }}
{{- if and (hasPrefix "[\"server\"" $words) (not (regexMatch $ $words)) }}{{ $found = .metadata.name }}{{ end }}
{{- end }}
{{- $found }}
{{- end }}

{{/* Stops the rendering if the port is unusable (weave_model.footprint), or if an upgrade changes name or port. */}}
{{- define "weave-net.validateFootprint" -}}
{{- $port := int .Values.port }}
{{- if and (ne $port 6783) (gt $port 6774) (lt $port 6793) }}
{{- fail (printf "port=%d: it and the next five must stay clear of 6780 to 6792; use 6783, or for example 6793." $port) }}
{{- end }}
{{- range dig "items" list (lookup "apps/v1" "DaemonSet" .Release.Namespace "") }}
{{- if and (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name) (include "weave-net.variableOf" (list . "WEAVE_COORDINATION")) }}
{{- $present := include "weave-net.variableOf" (list . "WEAVE_BASE_PORT") | default 6783 | int }}
{{- if or (ne .metadata.name $.Values.name) (ne $present $port) }}
{{- fail (printf "name=%s, port=%d: an upgrade cannot change them; set name=%s and port=%d, or uninstall weave-net first." $.Values.name $port .metadata.name $present) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Stops the rendering if the agents could not run beside the old network. */}}
{{- define "weave-net.validateMigration" -}}
{{- $from := .Values.migration.from }}
{{- if not .Values.ipam.ranges }}
{{- fail (printf "migration.from=%s without ipam.ranges: new pods need a range of their own; `weave migration check` proposes one." $from) }}
{{- end }}
{{- include "weave-net.onePerFamily" (list "migration.from" (splitList "," $from)) }}
{{- range $text := splitList "," $from }}
{{- include "weave-net.usable" (list "migration.from" $text) }}
{{- $old := include "weave-net.range" (list "migration.from" $text) | fromJson }}
{{- range $.Values.ipam.ranges }}
{{- $new := include "weave-net.range" (list "ipam.ranges" .) | fromJson }}
{{- if include "weave-net.beginAlike" (list $old $new (min (int $old.length) (int $new.length))) }}
{{- fail (printf "ipam.ranges: %s overlaps %s of migration.from; give a range outside of it." . $text) }}
{{- end }}
{{- end }}
{{- end }}
{{- if eq .Values.networkPolicy.podSource "mesh" }}
{{- fail "networkPolicy.podSource=mesh with migration.from: policies would not know the old pods; use api until the migration is finished." }}
{{- end }}
{{- if .Values.cni.exclusive }}
{{- fail "cni.exclusive=true with migration.from: the old network needs its CNI configuration; set cni.exclusive=false." }}
{{- end }}
{{- $hasUsualFolders := and (eq .Values.cni.confDir "/etc/cni/net.d") (eq .Values.cni.binDir "/opt/cni/bin") }}
{{- if and .Values.migration.k3s (not $hasUsualFolders) }}
{{- fail "migration.k3s=true with cni.confDir or cni.binDir: without flannel, k3s uses the default folders; remove both values." }}
{{- end }}
{{- if and (not .Values.migration.k3s) $hasUsualFolders }}
{{- with include "weave-net.k3sServerWithout" `"--flannel-backend","none"` }}
{{- fail (printf "migration.from=%s: k3s on %s runs its own flannel; use the values of `kubectl weave migration check`, which have migration.k3s=true." $from .) }}
{{- end }}
{{- end }}
{{- /* Without a cluster, only its default range shows Weave Net. */}}
{{- $isWeaveNet := and (eq $from "10.32.0.0/12") (not (include "weave-net.seesCluster" .)) }}
{{- $agents := lookup "apps/v1" "DaemonSet" .Release.Namespace .Values.name }}
{{- $record := dig "data" "migrated-from" "" (lookup "v1" "ConfigMap" .Release.Namespace .Values.name) }}
{{- $isFinished := and $record $agents (not (include "weave-net.variableOf" (list $agents "WEAVE_MIGRATION_FROM"))) }}
{{- range dig "items" list (lookup "apps/v1" "DaemonSet" "" "") }}
{{- if include "weave-net.oldNetwork" . }}{{ $isFinished = false }}{{ end }}
{{- if eq (include "weave-net.oldNetwork" .) "Weave Net" }}
{{- $isWeaveNet = true }}
{{- if ne (include "weave-net.encryption" $) "on" }}
{{- if include "weave-net.hasPassword" . }}
{{- fail "migration.from: Weave Net has a password, and packets of its pods would leave the nodes unencrypted; set encryption=on." }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- /* If Helm has given up waiting for the finish, --reuse-values takes the values of the revision before it. */}}
{{- if $isFinished }}
{{- fail (printf "migration.from=%s: the migration is finished, and the old network is gone; add --set migration.from= and remove it from your files of values." $from) }}
{{- end }}
{{- if and $isWeaveNet (eq .Values.name "weave-net") }}
{{- fail "name=weave-net beside Weave Net: its objects have this name; set another, such as name=weave-next." }}
{{- end }}
{{- if and $isWeaveNet (eq (int .Values.port) 6783) }}
{{- fail "port=6783 beside Weave Net: it uses this port; set another, such as port=6793." }}
{{- end }}
{{- end }}

{{/* Stops the rendering if migration.from is empty although the old network is in use. */}}
{{- define "weave-net.validateFinish" -}}
{{- $from := include "weave-net.finishes" . }}
{{- if $from }}
{{- $names := list }}
{{- $pods := dig "items" list (lookup "v1" "Pod" "" "") }}
{{- range splitList "," $from }}
{{- $old := include "weave-net.range" (list "migration.from" .) | fromJson }}
{{- range $pod := $pods }}
{{- if not (or (dig "spec" "hostNetwork" false $pod) (has (dig "status" "phase" "" $pod) (list "Succeeded" "Failed"))) }}
{{- range dig "status" "podIPs" list $pod }}
{{- $host := include "weave-net.range" (list "Pod" (printf "%s/%d" .ip (contains ":" .ip | ternary 128 32))) | fromJson }}
{{- if include "weave-net.beginAlike" (list $host $old $old.length) }}{{ $names = append $names (printf "%s/%s" $pod.metadata.namespace $pod.metadata.name) }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- with $names }}
{{- fail (printf "migration.from is empty, but old pods still use %s, such as %s; keep migration.from=%s until `weave migration status` lists none." $from (first .) $from) }}
{{- end }}
{{- if include "weave-net.fromK3s" . }}
{{- with include "weave-net.k3sServerWithout" `"--flannel-backend","none"` | default (include "weave-net.k3sServerWithout" `"--disable-network-policy"(\]|,"(-|true"))`) }}
{{- fail (printf "migration.from is empty, but k3s on %s still runs flannel or its policy controller; set flannel-backend: none and disable-network-policy: true there, and restart k3s on each node, the server first." .) }}
{{- end }}
{{- with include "weave-net.nodesWithK3s" "flannel" }}
{{- fail (printf "migration.from is empty, but k3s still runs flannel on %s; restart k3s there." .) }}
{{- end }}
{{- end }}
{{- /* An old agent that is still ending would restore its rules. */}}
{{- range $pod := $pods }}
{{- with include "weave-net.oldNetwork" (dict "spec" (dict "template" $pod)) }}
{{- fail (printf "migration.from is empty, but the pod %s/%s still runs %s; delete its manifest, and wait until its pods are gone." $pod.metadata.namespace $pod.metadata.name .) }}
{{- end }}
{{- end }}
{{- end }}
{{- /* With its default name, Helm itself refuses to install the chart beside Weave Net. */}}
{{- if or $from (and .Release.IsInstall (ne .Values.name "weave-net")) }}
{{- range $agents := dig "items" list (lookup "apps/v1" "DaemonSet" "" "") }}
{{- $network := include "weave-net.oldNetwork" $agents }}
{{- if and $network (or $from (has $network (list "Weave Net" "flannel" "Canal"))) }}
{{- fail (printf "migration.from is empty, but the DaemonSet %s/%s still runs %s; delete its manifest first, or set migration.from to its range." $agents.metadata.namespace $agents.metadata.name $network) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
