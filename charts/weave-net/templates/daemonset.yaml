{{- include "weave-net.defaults" . -}}
{{- include "weave-net.validate" . }}
{{- $encrypts := ne "" (include "weave-net.encrypts" .) }}
{{- $finishes := or (include "weave-net.finishes" .) (and .Values.migration.cleanUp (not .Values.migration.from)) }}
{{- $k3s := and (or .Values.migration.from $finishes) (include "weave-net.fromK3s" .) }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Values.name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
  {{- if .Values.egress }}
  # With this, `kubectl weave check` expects egress addresses on all nodes.
  annotations: {weave-net.io/egress: "true"}
  {{- end }}
spec:
  # A faulty update stops at the first nodes.
  minReadySeconds: 5
  updateStrategy:
    {{- if eq (.Values.updateStrategy.type | default "") "OnDelete" }}
    type: OnDelete
    {{- else }}
    type: RollingUpdate
    {{- $atOnce := dig "rollingUpdate" "maxUnavailable" .Values.maxUnavailable .Values.updateStrategy }}
    rollingUpdate: {maxUnavailable: {{ $atOnce }}}
    {{- end }}
  selector:
    matchLabels: {{- include "weave-net.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "weave-net.labels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # This container runs as root, so `kubectl exec ds/weave-net -- weave status` reaches all services.
        kubectl.kubernetes.io/default-container: weave
        {{- if not (include "weave-net.canLimitAccount" .) }}
        # The upgrade that adds the admission policy drops this. So the agents restart, and get tokens that name their node.
        weave-net.io/account: unlimited
        {{- end }}
        {{- $npc := .Values.networkPolicy.enabled | ternary "npc" "no-policies" }}
        {{- $remote := or .Values.api.remote.enabled .Values.web.enabled | ternary "remote" "" }}
        {{- $redis := and (include "weave-net.redisBeside" .) "redis" }}
        {{- with include "weave-net.appArmorAnnotations" (list . "gossip" "ipam" "router" "cni-shim" "weave" $npc $remote $redis) }}
        {{- . | trim | nindent 8 }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      hostNetwork: true
      # The DNS of the nodes: that of the cluster needs the pod network, which does not run yet.
      dnsPolicy: Default
      priorityClassName: {{ .Values.priorityClassName | quote }}
      serviceAccountName: {{ .Values.name }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      {{- with include "weave-net.pullSecrets" . }}
      {{- . | trim | nindent 6 }}
      {{- end }}
      {{- include "weave-net.placement" . | nindent 6 }}
      # fsGroup lets gossip read its token and the mesh secret. The group file of the image defines the users of each socket.
      securityContext: {{- include "weave-net.podSecurityContext" (list . (dict "fsGroup" 56780)) | nindent 8 }}
      initContainers:
        # Creates one folder for each service. Only the service and its callers can open it.
        - name: init
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/libexec/weave/make-folders]
          {{- $folders := compact (list (ne "" (include "weave-net.redisBeside" .) | ternary "--redis" "") ($encrypts | ternary "--tun" "")) }}
          {{- with $folders }}
          args: {{ toJson . }}
          {{- end }}
          resources: {requests: {cpu: 10m, memory: 16Mi}}
          # CHOWN: gives each folder to its service. FOWNER: sets the mode of existing folders. MKNOD: makes /dev/net/tun.
          securityContext: {{- include "weave-net.securityContext" (concat (list . "init" 0 "CHOWN" "FOWNER") ($encrypts | ternary (list "MKNOD") list)) | nindent 12 }}
          volumeMounts:
            - {name: run, mountPath: /run/weave}
            - {name: state, mountPath: /var/lib/weave}
            {{- if $encrypts }}
            - {name: tun, mountPath: /dev/net}
            {{- end }}
        {{- if include "weave-net.redisBeside" . }}
        - name: redis
          image: {{ .Values.store.redis.image | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          restartPolicy: Always
          command:
            - redis-server
            - --port
            - "0"
            - --unixsocket
            - /run/weave/redis/redis.sock
            - --unixsocketperm
            - "770"
            - --dir
            - /var/lib/weave/redis
            - --appendonly
            - "yes"
            - --appendfsync
            - always
            - --save
            - ""
          startupProbe:
            exec: {command: [redis-cli, -s, /run/weave/redis/redis.sock, ping]}
            periodSeconds: 1
            failureThreshold: 120
          resources: {{- include "weave-net.resources" (list . "redis") | nindent 12 }}
          securityContext:
            runAsUser: 56785
            runAsGroup: 56780
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: run, mountPath: /run/weave}
            - {name: state, mountPath: /var/lib/weave}
        {{- end }}
        {{- if not .Values.networkPolicy.enabled }}
        # The table of npc stays in force without npc. This removes it if policies were enabled before.
        - name: no-policies
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/libexec/weave/start-npc, --turned-off]
          env:
            - {name: WEAVE_KUBE_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            {{- with include "weave-net.apiServerEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- with include "weave-net.storeEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- include "weave-net.commonEnv" . | nindent 12 }}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          # NET_ADMIN: the nftables table of npc.
          securityContext: {{- include "weave-net.securityContext" (list . "npc" 56781 "NET_ADMIN") | nindent 12 }}
          volumeMounts:
            {{- include "weave-net.commonMounts" . | nindent 12 }}
            - {name: state, mountPath: /var/lib/weave}
            # It also removes npc's annotation from the Node.
            - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        {{- end }}
        {{- if $finishes }}
        # Only in the upgrade that finishes a migration: removes the old network's folders, and its rules in iptables-legacy.
        - name: finish
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python3, -m, weave_router.legacy_rules]
          env:
            - {name: HOST_ROOT, value: /host}
            - {name: XTABLES_LOCKFILE, value: /host/run/xtables.lock}
            {{- if and $k3s (include "weave-net.nodesWithK3s" "policies") }}
            - {name: K3S_POLICIES, value: "true"}
            {{- end }}
            {{- include "weave-net.commonEnv" . | nindent 12 }}
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          # NET_ADMIN and NET_RAW: iptables-legacy. DAC_OVERRIDE: reads the old ranges in the router's folder.
          securityContext: {{- include "weave-net.securityContext" (list . "init" 0 "NET_ADMIN" "NET_RAW" "DAC_OVERRIDE") | nindent 12 }}
          volumeMounts:
            - {name: state, mountPath: /var/lib/weave, readOnly: true}
            - {name: host-run, mountPath: /host/run}
            - {name: cni-state, mountPath: /host/var/lib/cni}
        {{- end }}
      containers:
        - name: gossip
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python3, -m, weave_gossip]
          {{- if .Values.mesh.secret.enabled }}
          args:
            - --password-file=/etc/weave/mesh/password
            {{- if not .Values.mesh.secret.required }}
            - --password-optional
            {{- end }}
          {{- end }}
          env:
            - {name: WEAVE_KUBE_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: WEAVE_NICKNAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: WEAVE_COORDINATION, value: configmap:{{ .Release.Namespace }}/{{ .Values.name }}}
            {{- include "weave-net.rangeEnv" . | nindent 12 }}
            {{- if .Values.mesh.secret.enabled }}
            # The old secret is accepted during a rotation.
            - name: WEAVE_PASSWORD_PREVIOUS
              valueFrom: {secretKeyRef: {name: {{ include "weave-net.secretName" . | quote }}, key: previous, optional: true}}
            {{- end }}
            - {name: CONN_LIMIT, value: {{ .Values.mesh.connLimit | int64 | quote }}}
            - {name: WEAVE_CLUSTER_ID, value: {{ .Values.mesh.clusterId | quote }}}
            {{- include "weave-net.options.gossip" . }}
            - {name: WEAVE_PREFLIGHT, value: "true"}
            - {name: WEAVE_LIVE_SETTINGS, value: {{ .Release.Namespace }}/{{ .Values.name }}-settings}
            {{- with .Values.trustedSubnets }}
            - {name: WEAVE_KUBE_TRUSTED_SUBNETS, value: {{ join "," . | quote }}}
            {{- end }}
            {{- with .Values.kubernetes.startupTaint }}
            - {name: WEAVE_KUBE_STARTUP_TAINT, value: {{ . | quote }}}
            {{- end }}
            {{- with include "weave-net.apiServerEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- with include "weave-net.storeEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- with include "weave-net.metricsEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- include "weave-net.commonEnv" . | nindent 12 }}
          ports:
            - {name: mesh, containerPort: {{ .Values.port }}, hostPort: {{ .Values.port }}, protocol: TCP}
            {{- if .Values.metrics.enabled }}
            # The container ipam serves this port while gossip is down.
            - {name: metrics, containerPort: {{ include "weave-net.port" (list . "metrics") }}, hostPort: {{ include "weave-net.port" (list . "metrics") }}, protocol: TCP}
            {{- end }}
          {{- include "weave-net.probes" 6786 | nindent 10 }}
          resources: {{- include "weave-net.resources" (list . "gossip") | nindent 12 }}
          securityContext: {{- include "weave-net.securityContext" (list . "gossip" 56786) | nindent 12 }}
          volumeMounts:
            {{- include "weave-net.commonMounts" . | nindent 12 }}
            - {name: state, mountPath: /var/lib/weave}
            - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            {{- if .Values.mesh.secret.enabled }}
            - {name: mesh-secret, mountPath: /etc/weave/mesh, readOnly: true}
            {{- end }}
        - name: ipam
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python3, -m, weave_ipam]
          env:
            - {name: IPALLOC_INIT, value: coordination}
            {{- include "weave-net.rangeEnv" . | nindent 12 }}
            {{- include "weave-net.options.ipam" . }}
            {{- with include "weave-net.storeEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- with include "weave-net.metricsEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- include "weave-net.commonEnv" . | nindent 12 }}
          {{- include "weave-net.probes" 6787 | nindent 10 }}
          resources: {{- include "weave-net.resources" (list . "ipam") | nindent 12 }}
          securityContext: {{- include "weave-net.securityContext" (list . "ipam" 56787) | nindent 12 }}
          volumeMounts:
            {{- include "weave-net.commonMounts" . | nindent 12 }}
            - {name: state, mountPath: /var/lib/weave}
        - name: router
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          # Starts the router with ambient capabilities, which a pod specification cannot request. It cannot gain more.
          command: [/usr/libexec/weave/start-router]
          env:
            - {name: WEAVE_KUBE_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: WEAVE_NICKNAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            {{- include "weave-net.rangeEnv" . | nindent 12 }}
            {{- include "weave-net.options.router" . }}
            - {name: WEAVE_PREFLIGHT, value: "true"}
            {{- with include "weave-net.gatewayPods" . }}
            - {name: WEAVE_GATEWAY_PODS, value: {{ . | quote }}}
            {{- end }}
            - {name: WEAVE_LIVE_SETTINGS, value: {{ .Release.Namespace }}/{{ .Values.name }}-settings}
            - {name: WEAVE_DIRECT, value: {{ .Values.direct | quote }}}
            - {name: WEAVE_MULTICAST, value: {{ .Values.multicast.enabled | quote }}}
            # YAML reads an unquoted `off` as false.
            - {name: WEAVE_FAST_PATH, value: {{ .Values.fastPath | default "off" | quote }}}
            - {name: WEAVE_ENCRYPTION, value: {{ include "weave-net.encryption" . | quote }}}
            {{- with .Values.trustedSubnets }}
            - {name: WEAVE_TRUSTED_SUBNETS, value: {{ join "," . | quote }}}
            {{- end }}
            - {name: WEAVE_RESERVE_MTU, value: {{ include "weave-net.reservesMtu" . | quote }}}
            {{- if $encrypts }}
            # Where the kernel has no WireGuard, the pods of weave-net-sleeve do its work.
            - {name: WEAVE_SLEEVE_SOCKET, value: /run/weave/sleeve/router.sock}
            {{- end }}
            - {name: WEAVE_PROC_SYS, value: /host/proc/sys}
            {{- with include "weave-net.storeEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- include "weave-net.commonEnv" . | nindent 12 }}
          {{- include "weave-net.probes" (include "weave-net.port" (list . "router")) | nindent 10 }}
          resources: {{- include "weave-net.resources" (list . "router") | nindent 12 }}
          # NET_ADMIN: devices, routes, nftables. SYS_ADMIN: enter the network namespace of a pod.
          securityContext: {{- include "weave-net.securityContext" (list . "router" 56784 "NET_ADMIN" "SYS_ADMIN") | nindent 12 }}
          volumeMounts:
            {{- include "weave-net.commonMounts" . | nindent 12 }}
            - {name: state, mountPath: /var/lib/weave}
            # For forwarding and the reverse path filter of the node. The container's own /proc/sys is read-only.
            - {name: proc-sys-net, mountPath: /host/proc/sys/net}
            # Network namespaces of pods, including those created later.
            - {name: netns, mountPath: /run/netns, mountPropagation: HostToContainer}
            {{- if $encrypts }}
            - {name: tun, mountPath: /dev/net}
            {{- end }}
        {{- if .Values.networkPolicy.enabled }}
        - name: npc
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          # Starts npc with one ambient capability. It cannot gain more.
          command: [/usr/libexec/weave/start-npc]
          env:
            - {name: WEAVE_KUBE_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: WEAVE_UNKNOWN_PODS, value: {{ .Values.networkPolicy.unknownPods }}}
            - {name: WEAVE_POD_SOURCE, value: {{ .Values.networkPolicy.podSource }}}
            {{- include "weave-net.options.npc" . }}
            - {name: WEAVE_PREFLIGHT, value: "true"}
            - {name: WEAVE_LIVE_SETTINGS, value: {{ .Release.Namespace }}/{{ .Values.name }}-settings}
            {{- with include "weave-net.apiServerEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- with include "weave-net.storeEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- include "weave-net.commonEnv" . | nindent 12 }}
          {{- include "weave-net.probes" (include "weave-net.port" (list . "npc")) | nindent 10 }}
          resources: {{- include "weave-net.resources" (list . "npc") | nindent 12 }}
          # NET_ADMIN: the nftables table of npc, and marks on tracked connections.
          securityContext: {{- include "weave-net.securityContext" (list . "npc" 56781 "NET_ADMIN") | nindent 12 }}
          volumeMounts:
            {{- include "weave-net.commonMounts" . | nindent 12 }}
            - {name: state, mountPath: /var/lib/weave}
            - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        {{- end }}
        {{- if or .Values.api.remote.enabled .Values.web.enabled }}
        - name: remote
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python3, -m, weave_remote]
          env:
            {{- include "weave-net.options.remote" . }}
            {{- with and .Values.api.remote.enabled .Values.api.remote.administrators }}
            - {name: WEAVE_REMOTE_ADMINISTRATORS, value: {{ join "," . | quote }}}
            {{- end }}
            {{- include "weave-net.commonEnv" . | nindent 12 }}
          ports:
            - {name: api, containerPort: 6790, hostPort: 6790, protocol: TCP}
          {{- include "weave-net.probes" 6791 | nindent 10 }}
          resources: {{- include "weave-net.resources" (list . "remote") | nindent 12 }}
          securityContext: {{- include "weave-net.securityContext" (list . "remote" 56791) | nindent 12 }}
          volumeMounts:
            {{- include "weave-net.commonMounts" . | nindent 12 }}
            - {name: remote-certificates, mountPath: /etc/weave/remote, readOnly: true}
        {{- end }}
        - name: cni-shim
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python3, -m, weave_cni_shim]
          {{- $chained := compact (list (.Values.cni.hostPort | ternary "portmap" "") (.Values.cni.bandwidth | ternary "bandwidth" "")) }}
          env:
            - {name: WEAVE_KUBE_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            {{- include "weave-net.options.cni-shim" . }}
            - {name: WEAVE_PREFLIGHT, value: "true"}
            {{- if .Values.networkPolicy.enabled }}
            - {name: EXPECT_NPC, value: "true"}
            {{- end }}
            - {name: WEAVE_CHAIN, value: {{ join "," $chained | default "none" | quote }}}
            {{- if $k3s }}
            - {name: WEAVE_MIGRATION_K3S, value: "true"}
            {{- end }}
            {{- if .Values.cni.exclusive }}
            - {name: WEAVE_EXCLUSIVE, value: "true"}
            {{- end }}
            {{- include "weave-net.commonEnv" . | nindent 12 }}
          # Ready while pods can be added.
          {{- include "weave-net.probes" 6788 | nindent 10 }}
          resources: {{- include "weave-net.resources" (list . "cni-shim") | nindent 12 }}
          # Root owns the socket of the host executable. DAC_OVERRIDE: the CNI folders may belong to any user.
          # NET_ADMIN: the bandwidth limits of pods, and the question whether the kernel has the modules for portmap.
          securityContext: {{- include "weave-net.securityContext" (list . "cni-shim" 0 "DAC_OVERRIDE" "NET_ADMIN") | nindent 12 }}
          volumeMounts:
            {{- include "weave-net.commonMounts" . | nindent 12 }}
            - {name: state, mountPath: /var/lib/weave}
            - {name: cni-conf, mountPath: /etc/cni/net.d}
            - {name: cni-bin, mountPath: /opt/cni/bin}
            {{- if $k3s }}
            - {name: k3s-cni-conf, mountPath: /var/lib/rancher/k3s/agent/etc/cni/net.d}
            - {name: k3s-cni-bin, mountPath: /var/lib/rancher/k3s/data/cni}
            - {name: k3s-containerd, mountPath: /var/lib/rancher/k3s/agent/etc/containerd, readOnly: true}
            {{- end }}
        # Logs the story of the node, and keeps new pods away while none can be added.
        - name: weave
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python3, -m, weave_cli.sidecar]
          env:
            - {name: WEAVE_KUBE_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: WEAVE_KUBE_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            {{- include "weave-net.options.weave" . }}
            - {name: WEAVE_PREFLIGHT, value: "true"}
            {{- if $k3s }}
            - {name: WEAVE_MIGRATION_K3S, value: "true"}
            {{- end }}
            {{- if ne .Values.name "weave-net" }}
            - {name: WEAVE_KUBE_DAEMON_SET, value: {{ .Values.name }}}
            {{- end }}
            {{- with include "weave-net.apiServerEnv" . }}
            {{- . | trim | nindent 12 }}
            {{- end }}
            {{- include "weave-net.commonEnv" . | nindent 12 }}
          {{- include "weave-net.probes" 6780 | nindent 10 }}
          resources: {{- include "weave-net.resources" (list . "weave") | nindent 12 }}
          securityContext: {{- include "weave-net.securityContext" (list . "weave" 0) | nindent 12 }}
          volumeMounts:
            {{- include "weave-net.commonMounts" . | nindent 12 }}
            - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      volumes:
        # Sockets of the services, and of the host executable.
        - {name: run, hostPath: {path: /run/weave, type: DirectoryOrCreate}}
        # State that must survive a reboot: peer name, address ring, allocated addresses.
        - {name: state, hostPath: {path: /var/lib/weave, type: DirectoryOrCreate}}
        - {name: proc-sys-net, hostPath: {path: /proc/sys/net, type: Directory}}
        - {name: netns, hostPath: {path: /run/netns, type: DirectoryOrCreate}}
        {{- if $encrypts }}
        # Holds the device file /dev/net/tun.
        - {name: tun, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
        {{- end }}
        {{- if $finishes }}
        - {name: host-run, hostPath: {path: /run, type: Directory}}
        - {name: cni-state, hostPath: {path: /var/lib/cni, type: DirectoryOrCreate}}
        {{- end }}
        # Holds the CNI configuration.
        - {name: cni-conf, hostPath: {path: {{ .Values.cni.confDir | quote }}, type: DirectoryOrCreate}}
        # Holds the host executable.
        - {name: cni-bin, hostPath: {path: {{ .Values.cni.binDir | quote }}, type: DirectoryOrCreate}}
        {{- if $k3s }}
        # While k3s runs flannel, its containerd uses the first two. The third shows whether it does.
        - {name: k3s-cni-conf, hostPath: {path: /var/lib/rancher/k3s/agent/etc/cni/net.d, type: DirectoryOrCreate}}
        - {name: k3s-cni-bin, hostPath: {path: /var/lib/rancher/k3s/data/cni, type: DirectoryOrCreate}}
        - {name: k3s-containerd, hostPath: {path: /var/lib/rancher/k3s/agent/etc/containerd, type: DirectoryOrCreate}}
        {{- end }}
        {{- include "weave-net.tokenVolume" . | nindent 8 }}
        {{- if .Values.api.remote.enabled }}
        # Optional, so that the network does not wait for this Secret. Until it is there, clients are refused.
        - name: remote-certificates
          secret: {secretName: {{ .Values.api.remote.existingSecret | quote }}, defaultMode: 0440, optional: true}
        {{- else if .Values.web.enabled }}
        # The page fills this Secret when it starts.
        - name: remote-certificates
          secret:
            secretName: {{ .Values.name }}-web-certificates
            items: [{key: ca.crt, path: ca.crt}, {key: node.crt, path: tls.crt}, {key: node.key, path: tls.key}]
            defaultMode: 0440
            optional: true
        {{- end }}
        {{- if .Values.mesh.secret.enabled }}
        - {name: mesh-secret, secret: {secretName: {{ include "weave-net.secretName" . | quote }}, defaultMode: 0440}}
        {{- end }}
        {{- with .Values.store.redis.caSecret }}
        - {name: redis-ca, secret: {secretName: {{ . | quote }}, items: [{key: ca.crt, path: ca.crt}]}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
