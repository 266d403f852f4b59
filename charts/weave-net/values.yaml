# `make chart` copies these comments into the table of README.md.

# Name of the DaemonSet, and the beginning of the names of all other objects. An upgrade cannot change it.
name: weave-net
# TCP port of the mesh. The other ports between nodes follow from it. With any other than 6783, devices and files get names that Weave Net does not use.
# An upgrade cannot change it.
port: 6783

migration:
  # Pod CIDR of a running Calico, Canal, flannel or Weave Net, or two with a comma. The agents then run beside it. Empty it to finish. See docs/migration.md.
  from: ""
  # The old network is the flannel inside k3s. The agents then mount its CNI folders until the finish. See docs/k3s.md.
  k3s: false
  # Adds the last cleanup of a migration where Helm sees no cluster, as in `helm template`. Set it only in the change that empties `from`.
  cleanUp: false

image:
  # Image of all services, without a tag. In a published chart the default stands for its own image.
  repository: weave-net
  # Tag of the image. Empty: the appVersion of the chart.
  tag: ""
  # Digest of the image, such as `sha256:…`. Empty: a published chart names that of its own image.
  digest: ""
  # When the kubelet pulls the image: Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent
  # Names of Secrets with credentials for a registry.
  pullSecrets: []

ipam:
  # Address ranges for pods, at most one IPv4 and one IPv6 range. They must not overlap other networks of the nodes.
  # Empty: a first install takes the pod CIDR of the cluster, and an existing one keeps its range. See docs/address-range.md.
  ranges: []
  # Parts of the ranges that pods get addresses from by default, at most one for each family. Empty: the whole ranges.
  defaultSubnets: []

# MTU of the pod network. 0: the MTU of the network between the nodes, minus the tunnel header.
mtu: 0
# Keeps the source address of clients outside the cluster if they reach a pod through its own node.
noMasqLocal: true
# Networks outside the cluster that have a route to the pods, such as routed load balancers. Only these reach pods through another node, and packets to and from them keep their addresses. See docs/firewalls.md.
nonMasqueradeCidrs: []
# Pods that may send from further networks: a list of `namespace`, `name` (`*` matches any text) and `networks`. See docs/network-policy.md.
gatewayPods: []
# Fixed source addresses of pods outside the cluster: a list of `namespace`, `addresses`, and optionally `name` (`*` matches any text) and `to` (addresses or networks). The first entry that fits applies. See docs/egress.md.
egress: []
# Sends packets between nodes in the same layer 2 network without a tunnel if probes pass. Sets rp_filter to loose on the uplinks.
direct: false
# eBPF flow cache for established connections, whose rules are checked every 100 ms: `auto` if the kernel can (Linux 5.14 or later), or `off`. Host firewalls then see fewer packets.
fastPath: "off"

multicast:
  # Multicast and broadcast between pods. Network policies apply to them.
  enabled: true

mesh:
  # Maximum number of mesh links of a node. 0: no limit.
  connLimit: 30
  # Nodes with different ids never join the same mesh. All nodes of a cluster need the same id.
  clusterId: ""
  secret:
    # Protects the mesh links with a secret that all nodes share (mutual TLS).
    enabled: true
    # An existing Secret with the key `password`, and `previous` during a rotation. Empty: one is created, and kept.
    existingSecret: ""
    # `false` also accepts nodes without the secret, while you introduce or remove it.
    required: true

# Encrypts packets of pods between nodes with WireGuard: `off`, `permissive` (to each node that can) or `on` (no unencrypted packet passes).
# Nodes without the kernel module use sleeve, which is experimental. See docs/encryption.md.
# The long form has `encryption.mode` and `encryption.reserveMtu`, which overrides `reserveMtu`. Helm warns `Not a table`, and uses it.
encryption: "off"
# Subnets of the underlay, such as `10.0.1.0/24`. Packets of pods are NOT encrypted between two nodes that have all their addresses in them.
trustedSubnets: []
# Leaves room for encryption in the MTU of pods (60 bytes), so that the MTU stays the same when you turn it on. It needs a mesh secret.
# It has no effect with `mtu`, `direct` or `fastPath`. After a change, create all pods again.
reserveMtu: true

networkPolicy:
  # Enforces NetworkPolicy, and ClusterNetworkPolicy (v1beta1 or v1alpha2) if the cluster defines it.
  enabled: true
  # What happens to a new pod while the API server is unreachable: `retry` (the kubelet tries again), `isolate` or `open`.
  unknownPods: retry
  # Where a node learns about the pods of other nodes: `api` (each node watches all pods), `mesh` (each node publishes its own), or `auto`, which takes `mesh` above 100 nodes.
  podSource: auto
  # Whether a policy with the annotation `policy.weave-net.io/stage: "true"` only reports what it would block: `false`, `true`, or `admin` for the Admin tier, too.
  staging: false
  # The namespaces whose connections each node records for eight days, for `kubectl weave flows --since` and `policy suggest`. `["*"]` stands for all.
  record: []
  # Egress policies also judge the connections of a pod to its own node. With `false`, no NetworkPolicy keeps a pod from the kubelet or another program of its node.
  strictNodeEgress: true
  # The resolvers whose answers open the `domainNames` of policies and give names to recorded connections: addresses, and Services as `namespace/name`.
  nameServers: [kube-system/kube-dns, 169.254.20.10, 169.254.25.10]
  # How long the address of a domain name stays open after its TTL.
  nameGrace: 60s
  # Only names below this domain open addresses of pods and nodes.
  clusterDomain: cluster.local

store:
  # Where the services keep their state: sqlite (one file for each service on the node) or redis.
  type: sqlite
  redis:
    # redis://host:port/db of a Redis without a password. It must run with `appendfsync always`. Empty: a Redis runs on each node.
    url: ""
    # For a Redis with a password: an existing Secret with its address in the key `url`. Empty: the value `url` is used.
    existingSecret: ""
    # For rediss:// with a private CA: an existing Secret with the key `ca.crt`.
    caSecret: ""
    # Image of the Redis that runs on each node.
    image: docker.io/library/redis:7.2-bookworm

kubernetes:
  # host:port of the API server. Needed if its Service address does not work before the pod network runs. Empty: the Service address.
  apiServer: ""
  # Key of the taint of a node that cannot add pods. Autoscalers know some prefixes: see docs/install.md.
  notReadyTaint: weave-net.io/not-ready
  # Key of a taint that is removed from a node as soon as its network works. Empty: none.
  startupTaint: ""
  # Limits the account of an agent to weave-net's own fields of its own Node, with a ValidatingAdmissionPolicy. See docs/security.md.
  admissionPolicy: true

cni:
  # Folder where the container runtime looks for CNI configurations.
  confDir: /etc/cni/net.d
  # Folder where the container runtime looks for CNI executables.
  binDir: /opt/cni/bin
  # Supports `hostPort`. A node without the reference plugin `portmap` gets a copy.
  hostPort: true
  # Applies the bandwidth annotations of pods. It costs nothing for a pod without them.
  bandwidth: true
  # Renames other CNI configurations that the runtime would use instead of weave-net. An uninstall restores them.
  exclusive: false

metrics:
  # Serves the metrics of all services on port 6782 of each node (with another `port`: that plus 5), without authentication.
  enabled: false
  podMonitor:
    # Creates a PodMonitor for the Prometheus operator.
    enabled: false
    # How often Prometheus reads the metrics.
    interval: 30s
    # Labels that the Prometheus operator selects PodMonitors by.
    labels: {}
  alerts:
    # Creates a PrometheusRule with alerts for the Prometheus operator.
    enabled: false
    # Labels that the Prometheus operator selects PrometheusRules by.
    labels: {}
  dashboards:
    # Creates ConfigMaps with dashboards for Grafana.
    enabled: false
    # Labels that Grafana selects ConfigMaps by. The default is that of kube-prometheus-stack.
    labels: {grafana_dashboard: "1"}

api:
  remote:
    # Lets gRPC clients on other machines call the services of each node, on port 6790. They need a certificate.
    enabled: false
    # An existing Secret with the keys `tls.crt` and `tls.key` (certificate of the nodes) and `ca.crt` (CA of the clients).
    existingSecret: ""
    # Common names in the certificates of clients that may change something. All others only read.
    administrators: []

web:
  # Runs the web UI for the whole cluster in one pod. It only reads, and `kubectl weave web` opens it. The agents serve it on TCP 6790, with mutual TLS.
  enabled: false
  # Only with api.remote: an existing Secret with the certificate of a remote client that is not an administrator: `tls.crt`, `tls.key` and `ca.crt`.
  existingSecret: ""
  # Adds two pods and the ClusterRole NAME-viewer. With it, `kubectl weave status`, `why`, `flows` and `policy explain` work without pods/exec. Every remote client may then ask `why`.
  viewer: false

log:
  # Lowest level that is logged: debug, info, warning or error.
  level: info
  # text (as Weave Net logs) or json.
  format: text

# Address of an OpenTelemetry collector, such as http://host:4317 (OTLP over gRPC). The DNS of the nodes must know the host. Empty: none.
otlpEndpoint: ""
# What the collector gets: traces, metrics, logs, and flows (new and blocked connections of pods; needs networkPolicy.enabled).
otlpSignals: [traces]

# Additional environment variables of all services: a list of `name` with `value` or `valueFrom`.
extraEnv: []
# Resource requests and limits for each service: weave, gossip, ipam, router, npc, cni-shim, remote, redis, web, sleeve.
resources: {}
# Raises the default requests for a cluster of this many nodes with 30 pods each. Set it above 500 nodes.
expectedNodes: 0
# The agent runs on nodes with these labels.
nodeSelector: {kubernetes.io/os: linux}
# Taints that the agent tolerates. By default it tolerates all, because every node needs the network.
tolerations:
  - operator: Exists
# Names of the Nodes that may lose their agent by a change of `nodeSelector`, `affinity` or `tolerations`. `helm upgrade` refuses that for others.
removeAgentFrom: []
# Priority class of the agent pods. Other pods of the node need the network first.
priorityClassName: system-node-critical
# How many nodes are updated at the same time, as a number or a percentage. Running pods keep their traffic, but new addresses of domain names wait for the agent.
maxUnavailable: 1
# Annotations of the agent pods.
podAnnotations: {}
# Further labels of the pods of the agent and of sleeve.
podLabels: {}
# Affinity of the pods of the agent and of sleeve.
affinity: {}
# `{type: OnDelete}` updates a node only when you delete its pods. `rollingUpdate.maxUnavailable` overrides `maxUnavailable`.
updateStrategy: {}
# Fields that replace those of the security context of these pods. The default has the SELinux type `spc_t` and the AppArmor profile `Unconfined`.
podSecurityContext: {}
# The same for each container: init, weave, gossip, ipam, router, npc, cni-shim, remote, sleeve.
securityContext: {}
# Further volumes of the agent pods.
extraVolumes: []
# Further mounts of all services.
extraVolumeMounts: []
# `helm template` prints the hooks for uninstall and test, too. They are for Helm alone.
alwaysRenderHooks: false
