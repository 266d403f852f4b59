# Rendered from charts/weave-net by scripts/render-chart.
# Kubernetes 1.29 has no ValidatingAdmissionPolicy. Without it, root on one node can taint,
# label and cordon all Nodes (docs/security.md). Nor has it the field appArmorProfile.
# Only there, first take both out of this file:
#   sed -i.bak -e '/^# Source: .*admission.yaml/,/^---/d' -e '/^ *appArmorProfile:/,/type:/d' weave-net.yaml
# Weave Net has objects with the same names, and this file would replace them. If the cluster
# runs Weave Net, follow docs/migration.md instead.
# Install or update with:
#   kubectl apply -f weave-net.yaml
# To uninstall, see weave-net-uninstall.yaml.
---
# Source: weave-net/templates/secret.yaml
# Rendered manifests hold no secret, so they can be published, and applied again. This Job creates it once.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: weave-secret
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
automountServiceAccountToken: false
---
# Source: weave-net/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: weave-net
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
# Only gossip and npc get a token, through the volume api-access.
automountServiceAccountToken: false
---
# Source: weave-net/templates/settings.yaml
# The values that apply without a restart. The agents may only read them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: weave-net-settings
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
data:
  egress: ""
  nameServers: "kube-system/kube-dns,169.254.20.10,169.254.25.10"
  record: ""
  staging: "false"
---
# Source: weave-net/templates/rbac.yaml
# Used by the containers gossip, npc and weave.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weave-net
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
rules:
  # The addresses of the Nodes are the peers of the mesh.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
  # Its UID tells this cluster from others.
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [kube-system]
    verbs: [get]
  # Sets the condition NetworkUnavailable.
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch]
  # The pod CIDR and the Service CIDRs of the cluster. Services also give names to `weave flows`.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [services]
    verbs: [list]
  - apiGroups: [networking.k8s.io]
    resources: [servicecidrs]
    verbs: [list]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kube-proxy, kubeadm-config]
    verbs: [get]
  # Policies of other networks, which are not enforced. An agent that waits names them, too.
  - apiGroups: [crd.projectcalico.org, projectcalico.org]
    resources: [globalnetworkpolicies, networkpolicies]
    verbs: [list]
  - apiGroups: [cilium.io]
    resources: [ciliumclusterwidenetworkpolicies, ciliumnetworkpolicies]
    verbs: [list]
  # Tells whether that group is only Calico's aggregated API server, which may be dead.
  - apiGroups: [apiregistration.k8s.io]
    resources: [apiservices]
    resourceNames: [v3.projectcalico.org]
    verbs: [get]
  # Policies, and the objects that policies select.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  - apiGroups: [policy.networking.k8s.io]
    resources: [clusternetworkpolicies]
    verbs: [list, watch]
  # Tells at once when ClusterNetworkPolicy is defined, and in which versions.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [clusternetworkpolicies.policy.networking.k8s.io]
    verbs: [list, watch]
  # Policies that are not enforced, and are reported for that.
  - apiGroups: [policy.networking.k8s.io]
    resources: [adminnetworkpolicies, baselineadminnetworkpolicies]
    verbs: [list]
  # An Event at a policy is in the namespace of the policy.
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
# Source: weave-net/templates/rbac.yaml
# Keeps the taint kubernetes.notReadyTaint, and removes kubernetes.startupTaint.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weave-net-taints
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, patch]
  # The uninstall takes back the reason WeaveIsUp.
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch]
---
# Source: weave-net/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weave-net
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: weave-net}
subjects:
  - {kind: ServiceAccount, name: weave-net, namespace: kube-system}
---
# Source: weave-net/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weave-net-taints
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: weave-net-taints}
subjects:
  - {kind: ServiceAccount, name: weave-net, namespace: kube-system}
  - {kind: ServiceAccount, name: weave-net-uninstall, namespace: kube-system}
---
# Source: weave-net/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weave-net
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
rules:
  # Shared by all nodes: the first division of the range, and fences of removed peers.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weave-net]
    verbs: [get, list, watch, update, patch]
  # The values that apply without a restart.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weave-net-settings]
    verbs: [list, watch]
  # An agent that stops looks whether another one follows.
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [weave-net]
    verbs: [get]
  # RBAC cannot limit `create` to a name. The ValidatingAdmissionPolicy does.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
---
# Source: weave-net/templates/rbac.yaml
# Events about Nodes are in the namespace default.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weave-net-events
  namespace: default
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
rules:
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
# Source: weave-net/templates/secret.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weave-secret
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [weave-net], verbs: [get]}
---
# Source: weave-net/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weave-net
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: weave-net}
subjects:
  - {kind: ServiceAccount, name: weave-net, namespace: kube-system}
---
# Source: weave-net/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weave-net-events
  namespace: default
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: weave-net-events}
subjects:
  - {kind: ServiceAccount, name: weave-net, namespace: kube-system}
---
# Source: weave-net/templates/secret.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weave-secret
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: weave-secret}
subjects:
  - {kind: ServiceAccount, name: weave-secret, namespace: kube-system}
---
# Source: weave-net/templates/cleanup.yaml
# This DaemonSet has no pods until the Job of weave-net-uninstall.yaml wakes it. They then clean the nodes with the values of this install.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weave-net-uninstall
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
spec:
  selector:
    matchLabels: {app: weave-net-uninstall}
  template:
    metadata:
      labels: {app: weave-net-uninstall}
      annotations:
        container.apparmor.security.beta.kubernetes.io/clean: unconfined
    spec:
      hostNetwork: true
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      # A kubelet under pressure admits this pod, and an agent can still take its port.
      priorityClassName: system-cluster-critical
      nodeSelector:
        kubernetes.io/os: linux
        weave-net.io/no-node: "true"
      tolerations:
      - operator: Exists
      securityContext:
        appArmorProfile:
          type: Unconfined
        seLinuxOptions:
          type: spc_t
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: clean
          image: "docker.io/library/weave-net:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          command: [/usr/libexec/weave/cleanup]
          env:
            - {name: WEAVE_BASE_PORT, value: "6783"}
            - {name: INSTALLED, valueFrom: {configMapKeyRef: {name: weave-net-settings, key: staging, optional: true}}}
          terminationMessagePolicy: FallbackToLogsOnError
          # NET_ADMIN: devices, routes, nftables, sysctls. SYS_ADMIN: eBPF. DAC_OVERRIDE: the folders of all services.
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              add:
              - NET_ADMIN
              - SYS_ADMIN
              - DAC_OVERRIDE
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsUser: 0
          volumeMounts:
            - {name: run, mountPath: /run/weave}
            - {name: state, mountPath: /var/lib/weave}
            - {name: cni-conf, mountPath: /etc/cni/net.d}
            - {name: cni-bin, mountPath: /opt/cni/bin}
            - {name: proc-sys-net, mountPath: /host/proc/sys/net}
      containers:
        - name: done
          image: "docker.io/library/weave-net:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          command: [sleep, infinity]
          # With the port of the agent, the scheduler waits until that has ended.
          ports:
            - {containerPort: 6783, hostPort: 6783, protocol: TCP}
          securityContext: {runAsNonRoot: true, allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
      volumes:
        - {name: run, hostPath: {path: /run/weave, type: DirectoryOrCreate}}
        - {name: state, hostPath: {path: /var/lib/weave, type: DirectoryOrCreate}}
        - {name: cni-conf, hostPath: {path: "/etc/cni/net.d", type: DirectoryOrCreate}}
        - {name: cni-bin, hostPath: {path: "/opt/cni/bin", type: DirectoryOrCreate}}
        - {name: proc-sys-net, hostPath: {path: /proc/sys/net, type: DirectoryOrCreate}}
---
# Source: weave-net/templates/daemonset.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weave-net
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
spec:
  # A faulty update stops at the first nodes.
  minReadySeconds: 5
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 1}
  selector:
    matchLabels:
      name: weave-net
  template:
    metadata:
      labels:
        app.kubernetes.io/managed-by: kubectl
        app.kubernetes.io/version: 0.5.0-dev
        name: weave-net
      annotations:
        # This container runs as root, so `kubectl exec ds/weave-net -- weave status` reaches all services.
        kubectl.kubernetes.io/default-container: weave
        container.apparmor.security.beta.kubernetes.io/gossip: unconfined
        container.apparmor.security.beta.kubernetes.io/ipam: unconfined
        container.apparmor.security.beta.kubernetes.io/router: unconfined
        container.apparmor.security.beta.kubernetes.io/cni-shim: unconfined
        container.apparmor.security.beta.kubernetes.io/weave: unconfined
        container.apparmor.security.beta.kubernetes.io/npc: unconfined
    spec:
      hostNetwork: true
      # The DNS of the nodes: that of the cluster needs the pod network, which does not run yet.
      dnsPolicy: Default
      priorityClassName: "system-node-critical"
      serviceAccountName: weave-net
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - operator: Exists
      # fsGroup lets gossip read its token and the mesh secret. The group file of the image defines the users of each socket.
      securityContext:
        appArmorProfile:
          type: Unconfined
        fsGroup: 56780
        seLinuxOptions:
          type: spc_t
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        # Creates one folder for each service. Only the service and its callers can open it.
        - name: init
          image: "docker.io/library/weave-net:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          command: [/usr/libexec/weave/make-folders]
          resources: {requests: {cpu: 10m, memory: 16Mi}}
          # CHOWN: gives each folder to its service. FOWNER: sets the mode of existing folders. MKNOD: makes /dev/net/tun.
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              add:
              - CHOWN
              - FOWNER
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsUser: 0
          volumeMounts:
            - {name: run, mountPath: /run/weave}
            - {name: state, mountPath: /var/lib/weave}
      containers:
        - name: gossip
          image: "docker.io/library/weave-net:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          command: [python3, -m, weave_gossip]
          args:
            - --password-file=/etc/weave/mesh/password
          env:
            - {name: WEAVE_KUBE_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: WEAVE_NICKNAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: WEAVE_COORDINATION, value: configmap:kube-system/weave-net}
            - {name: WEAVE_RANGE_FROM_CLUSTER, value: "true"}
            # The old secret is accepted during a rotation.
            - name: WEAVE_PASSWORD_PREVIOUS
              valueFrom: {secretKeyRef: {name: "weave-net-mesh", key: previous, optional: true}}
            - {name: CONN_LIMIT, value: "30"}
            - {name: WEAVE_CLUSTER_ID, value: ""}
            - {name: WEAVE_PREFLIGHT, value: "true"}
            - {name: WEAVE_LIVE_SETTINGS, value: kube-system/weave-net-settings}
            - {name: WEAVE_METRICS_OF, value: "gossip=127.0.0.1:6786,ipam=127.0.0.1:6787,router=127.0.0.1:6784,cni-shim=127.0.0.1:6788,weave=127.0.0.1:6780,npc=127.0.0.1:6781"}
            - {name: WEAVE_LOG_LEVEL, value: info}
            - {name: WEAVE_LOG_FORMAT, value: text}
          ports:
            - {name: mesh, containerPort: 6783, hostPort: 6783, protocol: TCP}
          startupProbe:
            httpGet: {host: 127.0.0.1, port: 6786, path: /healthz}
            # No service starts faster, and each failed probe would be a warning Event.
            initialDelaySeconds: 3
            periodSeconds: 1
            # Among thousands of nodes, a start keeps a slow machine busy for more than a minute.
            timeoutSeconds: 5
            failureThreshold: 120
          readinessProbe:
            httpGet: {host: 127.0.0.1, port: 6786, path: /readyz}
            initialDelaySeconds: 5
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {host: 127.0.0.1, port: 6786, path: /healthz}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests:
              cpu: 20m
              memory: 48Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            runAsUser: 56786
          volumeMounts:
            - {name: run, mountPath: /run/weave}
            - {name: state, mountPath: /var/lib/weave}
            - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            - {name: mesh-secret, mountPath: /etc/weave/mesh, readOnly: true}
        - name: ipam
          image: "docker.io/library/weave-net:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          command: [python3, -m, weave_ipam]
          env:
            - {name: IPALLOC_INIT, value: coordination}
            - {name: WEAVE_RANGE_FROM_CLUSTER, value: "true"}
            - {name: WEAVE_METRICS_OF, value: "gossip=127.0.0.1:6786,ipam=127.0.0.1:6787,router=127.0.0.1:6784,cni-shim=127.0.0.1:6788,weave=127.0.0.1:6780,npc=127.0.0.1:6781"}
            - {name: WEAVE_LOG_LEVEL, value: info}
            - {name: WEAVE_LOG_FORMAT, value: text}
          startupProbe:
            httpGet: {host: 127.0.0.1, port: 6787, path: /healthz}
            # No service starts faster, and each failed probe would be a warning Event.
            initialDelaySeconds: 3
            periodSeconds: 1
            # Among thousands of nodes, a start keeps a slow machine busy for more than a minute.
            timeoutSeconds: 5
            failureThreshold: 120
          readinessProbe:
            httpGet: {host: 127.0.0.1, port: 6787, path: /readyz}
            initialDelaySeconds: 5
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {host: 127.0.0.1, port: 6787, path: /healthz}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests:
              cpu: 20m
              memory: 48Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            runAsUser: 56787
          volumeMounts:
            - {name: run, mountPath: /run/weave}
            - {name: state, mountPath: /var/lib/weave}
        - name: router
          image: "docker.io/library/weave-net:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          # Starts the router with ambient capabilities, which a pod specification cannot request. It cannot gain more.
          command: [/usr/libexec/weave/start-router]
          env:
            - {name: WEAVE_KUBE_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: WEAVE_NICKNAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: WEAVE_RANGE_FROM_CLUSTER, value: "true"}
            - {name: WEAVE_MTU, value: "0"}
            - {name: NO_MASQ_LOCAL, value: "true"}
            - {name: WEAVE_PREFLIGHT, value: "true"}
            - {name: WEAVE_LIVE_SETTINGS, value: kube-system/weave-net-settings}
            - {name: WEAVE_DIRECT, value: "false"}
            - {name: WEAVE_MULTICAST, value: "true"}
            # YAML reads an unquoted `off` as false.
            - {name: WEAVE_FAST_PATH, value: "off"}
            - {name: WEAVE_ENCRYPTION, value: "off"}
            - {name: WEAVE_RESERVE_MTU, value: "true"}
            - {name: WEAVE_PROC_SYS, value: /host/proc/sys}
            - {name: WEAVE_LOG_LEVEL, value: info}
            - {name: WEAVE_LOG_FORMAT, value: text}
          startupProbe:
            httpGet: {host: 127.0.0.1, port: 6784, path: /healthz}
            # No service starts faster, and each failed probe would be a warning Event.
            initialDelaySeconds: 3
            periodSeconds: 1
            # Among thousands of nodes, a start keeps a slow machine busy for more than a minute.
            timeoutSeconds: 5
            failureThreshold: 120
          readinessProbe:
            httpGet: {host: 127.0.0.1, port: 6784, path: /readyz}
            initialDelaySeconds: 5
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {host: 127.0.0.1, port: 6784, path: /healthz}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests:
              cpu: 20m
              memory: 48Mi
          # NET_ADMIN: devices, routes, nftables. SYS_ADMIN: enter the network namespace of a pod.
          securityContext:
            capabilities:
              add:
              - NET_ADMIN
              - SYS_ADMIN
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            runAsUser: 56784
          volumeMounts:
            - {name: run, mountPath: /run/weave}
            - {name: state, mountPath: /var/lib/weave}
            # For forwarding and the reverse path filter of the node. The container's own /proc/sys is read-only.
            - {name: proc-sys-net, mountPath: /host/proc/sys/net}
            # Network namespaces of pods, including those created later.
            - {name: netns, mountPath: /run/netns, mountPropagation: HostToContainer}
        - name: npc
          image: "docker.io/library/weave-net:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          # Starts npc with one ambient capability. It cannot gain more.
          command: [/usr/libexec/weave/start-npc]
          env:
            - {name: WEAVE_KUBE_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: WEAVE_UNKNOWN_PODS, value: retry}
            - {name: WEAVE_POD_SOURCE, value: auto}
            - {name: WEAVE_STRICT_NODE_EGRESS, value: "true"}
            - {name: WEAVE_CLUSTER_DOMAIN, value: "cluster.local"}
            - {name: WEAVE_NAME_GRACE, value: "60s"}
            - {name: WEAVE_PREFLIGHT, value: "true"}
            - {name: WEAVE_LIVE_SETTINGS, value: kube-system/weave-net-settings}
            - {name: WEAVE_LOG_LEVEL, value: info}
            - {name: WEAVE_LOG_FORMAT, value: text}
          startupProbe:
            httpGet: {host: 127.0.0.1, port: 6781, path: /healthz}
            # No service starts faster, and each failed probe would be a warning Event.
            initialDelaySeconds: 3
            periodSeconds: 1
            # Among thousands of nodes, a start keeps a slow machine busy for more than a minute.
            timeoutSeconds: 5
            failureThreshold: 120
          readinessProbe:
            httpGet: {host: 127.0.0.1, port: 6781, path: /readyz}
            initialDelaySeconds: 5
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {host: 127.0.0.1, port: 6781, path: /healthz}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests:
              cpu: 20m
              memory: 48Mi
          # NET_ADMIN: the nftables table of npc, and marks on tracked connections.
          securityContext:
            capabilities:
              add:
              - NET_ADMIN
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            runAsUser: 56781
          volumeMounts:
            - {name: run, mountPath: /run/weave}
            - {name: state, mountPath: /var/lib/weave}
            - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        - name: cni-shim
          image: "docker.io/library/weave-net:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          command: [python3, -m, weave_cni_shim]
          env:
            - {name: WEAVE_KUBE_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: WEAVE_MTU, value: "0"}
            - {name: WEAVE_PREFLIGHT, value: "true"}
            - {name: EXPECT_NPC, value: "true"}
            - {name: WEAVE_CHAIN, value: "portmap,bandwidth"}
            - {name: WEAVE_LOG_LEVEL, value: info}
            - {name: WEAVE_LOG_FORMAT, value: text}
          # Ready while pods can be added.
          startupProbe:
            httpGet: {host: 127.0.0.1, port: 6788, path: /healthz}
            # No service starts faster, and each failed probe would be a warning Event.
            initialDelaySeconds: 3
            periodSeconds: 1
            # Among thousands of nodes, a start keeps a slow machine busy for more than a minute.
            timeoutSeconds: 5
            failureThreshold: 120
          readinessProbe:
            httpGet: {host: 127.0.0.1, port: 6788, path: /readyz}
            initialDelaySeconds: 5
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {host: 127.0.0.1, port: 6788, path: /healthz}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests:
              cpu: 20m
              memory: 48Mi
          # Root owns the socket of the host executable. DAC_OVERRIDE: the CNI folders may belong to any user.
          # NET_ADMIN: the bandwidth limits of pods, and the question whether the kernel has the modules for portmap.
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              add:
              - DAC_OVERRIDE
              - NET_ADMIN
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsGroup: 56788
            runAsUser: 0
          volumeMounts:
            - {name: run, mountPath: /run/weave}
            - {name: state, mountPath: /var/lib/weave}
            - {name: cni-conf, mountPath: /etc/cni/net.d}
            - {name: cni-bin, mountPath: /opt/cni/bin}
        # Logs the story of the node, and keeps new pods away while none can be added.
        - name: weave
          image: "docker.io/library/weave-net:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          command: [python3, -m, weave_cli.sidecar]
          env:
            - {name: WEAVE_KUBE_NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: WEAVE_KUBE_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: WEAVE_KUBE_NOT_READY_TAINT, value: "weave-net.io/not-ready"}
            - {name: WEAVE_PREFLIGHT, value: "true"}
            - {name: WEAVE_LOG_LEVEL, value: info}
            - {name: WEAVE_LOG_FORMAT, value: text}
          startupProbe:
            httpGet: {host: 127.0.0.1, port: 6780, path: /healthz}
            # No service starts faster, and each failed probe would be a warning Event.
            initialDelaySeconds: 3
            periodSeconds: 1
            # Among thousands of nodes, a start keeps a slow machine busy for more than a minute.
            timeoutSeconds: 5
            failureThreshold: 120
          readinessProbe:
            httpGet: {host: 127.0.0.1, port: 6780, path: /readyz}
            initialDelaySeconds: 5
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {host: 127.0.0.1, port: 6780, path: /healthz}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests:
              cpu: 5m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsUser: 0
          volumeMounts:
            - {name: run, mountPath: /run/weave}
            - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      volumes:
        # Sockets of the services, and of the host executable.
        - {name: run, hostPath: {path: /run/weave, type: DirectoryOrCreate}}
        # State that must survive a reboot: peer name, address ring, allocated addresses.
        - {name: state, hostPath: {path: /var/lib/weave, type: DirectoryOrCreate}}
        - {name: proc-sys-net, hostPath: {path: /proc/sys/net, type: Directory}}
        - {name: netns, hostPath: {path: /run/netns, type: DirectoryOrCreate}}
        # Holds the CNI configuration.
        - {name: cni-conf, hostPath: {path: "/etc/cni/net.d", type: DirectoryOrCreate}}
        # Holds the host executable.
        - {name: cni-bin, hostPath: {path: "/opt/cni/bin", type: DirectoryOrCreate}}
        - name: api-access
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3607}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
        - {name: mesh-secret, secret: {secretName: "weave-net-mesh", defaultMode: 0440}}
---
# Source: weave-net/templates/secret.yaml
apiVersion: batch/v1
kind: Job
metadata:
  # Kubernetes refuses to change the pod of a Job, so another pod needs another name.
  name: weave-secret-e8827ab2
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
  # Otherwise Argo CD would miss the finished Job, and create it again and again. The agents wait for it, so not PostSync.
  annotations: {argocd.argoproj.io/hook: Sync}
spec:
  ttlSecondsAfterFinished: 60
  template:
    metadata:
      labels: {app.kubernetes.io/component: secret}
    spec:
      restartPolicy: OnFailure
      hostNetwork: true
      dnsPolicy: Default
      priorityClassName: "system-node-critical"
      serviceAccountName: weave-secret
      automountServiceAccountToken: false
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - {key: node.kubernetes.io/not-ready, operator: Exists}
        - {key: node.kubernetes.io/unschedulable, operator: Exists}
        - {key: node.kubernetes.io/network-unavailable, operator: Exists}
        - {key: node.kubernetes.io/disk-pressure, operator: Exists}
        - {key: node.kubernetes.io/memory-pressure, operator: Exists}
        - {key: node.kubernetes.io/pid-pressure, operator: Exists}
        - {key: node-role.kubernetes.io/control-plane, operator: Exists}
        - {key: CriticalAddonsOnly, operator: Exists}
        - {key: "weave-net.io/not-ready", operator: Exists}
        # All nodes of a new cluster may have such a taint. A node that does not answer also has NoExecute.
        - {operator: Exists, effect: NoSchedule}
      securityContext: {fsGroup: 56780, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: secret
          image: "docker.io/library/weave-net:0.5.0-dev"
          imagePullPolicy: IfNotPresent
          command: [python3, -m, weave_installer.jobs.first_secret]
          args: ["kube-system", weave-net-mesh]
          resources: {requests: {cpu: 10m, memory: 32Mi}}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            runAsUser: 56786
          volumeMounts:
            - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      volumes:
        - name: api-access
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3607}
              - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
---
# Source: weave-net/templates/admission.yaml
# Each node has a token of the agents' account. RBAC can limit it neither to its own Node nor to some fields.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: weave-net
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [nodes, nodes/status, configmaps, events]}
      - {apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [daemonsets]}
  matchConditions:
    - name: our-accounts
      expression: request.userInfo.username in ['system:serviceaccount:kube-system:weave-net', 'system:serviceaccount:kube-system:weave-net-uninstall']
  variables:
    - name: isAgent
      expression: request.userInfo.username == 'system:serviceaccount:kube-system:weave-net'
    - name: node
      expression: request.userInfo.?extra[?'authentication.kubernetes.io/node-name'][?0].orValue('')
    - {name: isNode, expression: request.resource.resource == 'nodes'}
    - {name: isConfigMap, expression: request.resource.resource == 'configmaps'}
    - {name: isDaemonSet, expression: request.resource.resource == 'daemonsets'}
    # The object after the request, and before it. The rules name what may differ, so they also cover future fields.
    - {name: new, expression: dyn(object)}
    - {name: old, expression: "request.operation == 'CREATE' ? dyn({}) : dyn(oldObject)"}
  validations:
    - message: the token must be that of a pod on a node
      reason: Forbidden
      expression: variables.node != ''
    - message: an agent may change only its own Node
      reason: Forbidden
      expression: "!variables.isNode || !variables.isAgent || request.name == variables.node"
    - message: of the metadata, only the annotations weave-net.io/* of a Node may change
      reason: Forbidden
      expression: >-
        request.operation == 'CREATE' || variables.isDaemonSet ||
        [variables.new.?metadata.orValue({}), variables.old.?metadata.orValue({})].all(side, side.all(key,
        (key in ['managedFields', 'resourceVersion'] || (variables.isNode && key in ['annotations', 'labels'])) ||
        variables.new.?metadata[?key] == variables.old.?metadata[?key])) &&
        [variables.new.?metadata.?annotations.orValue({}), variables.old.?metadata.?annotations.orValue({})].all(side, side.all(key,
        (key.startsWith('weave-net.io/')) ||
        variables.new.?metadata.?annotations[?key] == variables.old.?metadata.?annotations[?key]))
    # The uninstall removes the label of a migration.
    - message: the labels of a Node may not change
      reason: Forbidden
      expression: >-
        !variables.isNode ||
        [variables.new.?metadata.?labels.orValue({}), variables.old.?metadata.?labels.orValue({})].all(side, side.all(key,
        (!variables.isAgent && key == 'weave-net.io/switched' && !variables.new.?metadata.?labels[?key].hasValue()) ||
        variables.new.?metadata.?labels[?key] == variables.old.?metadata.?labels[?key]))
    - message: of a Node's spec, only the taints may change
      reason: Forbidden
      expression: >-
        !variables.isNode ||
        [variables.new.?spec.orValue({}), variables.old.?spec.orValue({})].all(side, side.all(key,
        (key == 'taints') ||
        variables.new.?spec[?key] == variables.old.?spec[?key]))
    - message: only the taint weave-net.io/not-ready:NoSchedule may be added, and only by an agent
      reason: Forbidden
      expression: >-
        !variables.isNode || variables.new.?spec.?taints.orValue([]).all(taint,
        taint in variables.old.?spec.?taints.orValue([]) ||
        (variables.isAgent && taint.key in ["weave-net.io/not-ready"] && taint.effect == 'NoSchedule'))
    # The value marks the taint of an agent that had another key.
    - message: only the taints of weave-net may be removed
      reason: Forbidden
      expression: >-
        !variables.isNode || variables.old.?spec.?taints.orValue([]).all(taint,
        taint in variables.new.?spec.?taints.orValue([]) ||
        taint.?value.orValue('') == 'weave-net.io' ||
        taint.key in ["weave-net.io/not-ready"])
    - message: of a Node's status, only the condition NetworkUnavailable may change
      reason: Forbidden
      expression: >-
        !variables.isNode ||
        [variables.new.?status.orValue({}), variables.old.?status.orValue({})].all(side, side.all(key,
        (key == 'conditions') ||
        variables.new.?status[?key] == variables.old.?status[?key])) &&
        variables.new.?status.?conditions.orValue([]).filter(each, each.type != 'NetworkUnavailable') ==
        variables.old.?status.?conditions.orValue([]).filter(each, each.type != 'NetworkUnavailable')
    - message: the ConfigMap must stay changeable and deletable
      reason: Forbidden
      expression: >-
        !variables.isConfigMap ||
        [variables.new, variables.old].all(side, side.all(key,
        (key in ['apiVersion', 'kind', 'metadata', 'data']) ||
        variables.new[?key] == variables.old[?key])) &&
        (request.operation != 'CREATE' || !has(variables.new.metadata.finalizers))
    - message: only the ConfigMap weave-net, without an owner, may be created
      reason: Forbidden
      expression: >-
        !variables.isConfigMap || request.operation != 'CREATE' ||
        (variables.new.metadata.name == 'weave-net' && !has(variables.new.metadata.ownerReferences))
    # A key can also be written with an escaped letter, such as _77eave.format.
    - message: an agent may not change the format
      reason: Forbidden
      expression: >-
        !variables.isConfigMap ||
        [variables.new.?data.orValue({}), variables.old.?data.orValue({})].all(side, side.all(key,
        (!key.matches('^weave[.]format$|_([46][1-9a-f]|[57][0-9a])')) ||
        variables.new.?data[?key] == variables.old.?data[?key]))
    # The pods of the DaemonSet that the uninstall wakes run as root.
    - message: of a DaemonSet's spec, only the nodeSelector may change
      reason: Forbidden
      expression: >-
        !variables.isDaemonSet ||
        [variables.new.?spec.orValue({}), variables.old.?spec.orValue({})].all(side, side.all(key,
        (key == 'template') ||
        variables.new.?spec[?key] == variables.old.?spec[?key])) &&
        [variables.new.?spec.?template.orValue({}), variables.old.?spec.?template.orValue({})].all(side, side.all(key,
        (key == 'spec') ||
        variables.new.?spec.?template[?key] == variables.old.?spec.?template[?key])) &&
        [variables.new.?spec.?template.?spec.orValue({}), variables.old.?spec.?template.?spec.orValue({})].all(side, side.all(key,
        (key == 'nodeSelector') ||
        variables.new.?spec.?template.?spec[?key] == variables.old.?spec.?template.?spec[?key]))
---
# Source: weave-net/templates/admission.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: weave-net
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
spec:
  policyName: weave-net
  validationActions: [Deny]
