{{/* Written by `make chart` from the declarations of options. Do not edit. */}}

{{/* The variables that the chart sets, each with the values that decide on it. */}}
{{- define "weave-net.ownVariables" }}
CONN_LIMIT: "mesh.connLimit"
EXPECT_NPC: "networkPolicy.enabled"
IPALLOC_DEFAULT_SUBNET: "ipam.defaultSubnets"
IPALLOC_INIT: "ipam.ranges"
IPALLOC_RANGE: "ipam.ranges"
NO_MASQ_LOCAL: "noMasqLocal"
OTEL_EXPORTER_OTLP_ENDPOINT: "otlpEndpoint"
WEAVE_BASE_PORT: "port"
WEAVE_CHAIN: "cni.hostPort and cni.bandwidth"
WEAVE_CLUSTER_DOMAIN: "networkPolicy.clusterDomain"
WEAVE_CLUSTER_ID: "mesh.clusterId"
WEAVE_COORDINATION: ""
WEAVE_DIRECT: "direct"
WEAVE_EGRESS: "egress"
WEAVE_ENCRYPTION: "encryption"
WEAVE_EXCLUSIVE: "cni.exclusive"
WEAVE_FAST_PATH: "fastPath"
WEAVE_GATEWAY_PODS: "gatewayPods"
WEAVE_KUBE_API_SERVER: "kubernetes.apiServer"
WEAVE_KUBE_DAEMON_SET: "name"
WEAVE_KUBE_NAMESPACE: ""
WEAVE_KUBE_NODE: ""
WEAVE_KUBE_NOT_READY_TAINT: "kubernetes.notReadyTaint"
WEAVE_KUBE_STARTUP_TAINT: "kubernetes.startupTaint"
WEAVE_KUBE_TRUSTED_SUBNETS: "trustedSubnets"
WEAVE_LIVE_SETTINGS: ""
WEAVE_LOG_FORMAT: "log.format"
WEAVE_LOG_LEVEL: "log.level"
WEAVE_METRICS_ADDR: "metrics.enabled"
WEAVE_METRICS_OF: "metrics.enabled"
WEAVE_MIGRATION_FROM: "migration.from"
WEAVE_MIGRATION_K3S: "migration.k3s"
WEAVE_MTU: "mtu"
WEAVE_MULTICAST: "multicast.enabled"
WEAVE_NAME_GRACE: "networkPolicy.nameGrace"
WEAVE_NAME_SERVERS: "networkPolicy.nameServers"
WEAVE_NICKNAME: ""
WEAVE_NON_MASQUERADE_CIDRS: "nonMasqueradeCidrs"
WEAVE_OTLP_SIGNALS: "otlpSignals"
WEAVE_PASSWORD: "encryption=on and mesh.secret.existingSecret"
WEAVE_PASSWORD_PREVIOUS: "mesh.secret.existingSecret"
WEAVE_POD_SOURCE: "networkPolicy.podSource"
WEAVE_PREFLIGHT: ""
WEAVE_PROC_SYS: ""
WEAVE_RANGE_FROM_CLUSTER: "ipam.ranges"
WEAVE_RECORD: "networkPolicy.record"
WEAVE_REMOTE_ADMINISTRATORS: "api.remote.administrators"
WEAVE_REMOTE_WHY: "web.viewer"
WEAVE_RESERVE_MTU: "reserveMtu"
WEAVE_SLEEVE_SOCKET: "encryption"
WEAVE_STAGING: "networkPolicy.staging"
WEAVE_STORE_URL: "store"
WEAVE_STRICT_NODE_EGRESS: "networkPolicy.strictNodeEgress"
WEAVE_TRUSTED_SUBNETS: "trustedSubnets"
WEAVE_UNKNOWN_PODS: "networkPolicy.unknownPods"
{{- end }}

{{- define "weave-net.options.cni-shim" }}
            - {name: WEAVE_MTU, value: {{ .Values.mtu | int64 | quote }}}
{{- end }}

{{- define "weave-net.options.gossip" }}
{{- end }}

{{- define "weave-net.options.ipam" }}
            {{- with .Values.ipam.defaultSubnets }}
            - {name: IPALLOC_DEFAULT_SUBNET, value: {{ join "," . | quote }}}
            {{- end }}
{{- end }}

{{- define "weave-net.options.npc" }}
            - {name: WEAVE_STRICT_NODE_EGRESS, value: {{ .Values.networkPolicy.strictNodeEgress | quote }}}
            - {name: WEAVE_CLUSTER_DOMAIN, value: {{ .Values.networkPolicy.clusterDomain | quote }}}
            - {name: WEAVE_NAME_GRACE, value: {{ .Values.networkPolicy.nameGrace | quote }}}
{{- end }}

{{- define "weave-net.options.remote" }}
            - {name: WEAVE_REMOTE_WHY, value: {{ .Values.web.viewer | quote }}}
{{- end }}

{{- define "weave-net.options.router" }}
            - {name: WEAVE_MTU, value: {{ .Values.mtu | int64 | quote }}}
            - {name: NO_MASQ_LOCAL, value: {{ .Values.noMasqLocal | quote }}}
            {{- with .Values.nonMasqueradeCidrs }}
            - {name: WEAVE_NON_MASQUERADE_CIDRS, value: {{ join "," . | quote }}}
            {{- end }}
{{- end }}

{{- define "weave-net.options.weave" }}
            - {name: WEAVE_KUBE_NOT_READY_TAINT, value: {{ .Values.kubernetes.notReadyTaint | quote }}}
{{- end }}
