{{- include "weave-net.defaults" . -}}
# Used by the containers gossip, npc and weave.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Values.name }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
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
    verbs: [list{{ if .Values.networkPolicy.enabled }}, watch{{ end }}]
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
  {{- if .Values.networkPolicy.enabled }}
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
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Values.name }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Values.name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .Values.name }}, namespace: {{ .Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Values.name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
rules:
  # Shared by all nodes: the first division of the range, and fences of removed peers.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ .Values.name }}]
    verbs: [get, list, watch, update, patch]
  # The values that apply without a restart.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ .Values.name }}-settings]
    verbs: [list, watch]
  # An agent that stops looks whether another one follows.
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [{{ .Values.name }}]
    verbs: [get]
  # RBAC cannot limit `create` to a name. The ValidatingAdmissionPolicy does.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Values.name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Values.name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .Values.name }}, namespace: {{ .Release.Namespace }}}
---
# Events about Nodes are in the namespace default.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Values.name }}-events
  namespace: default
  labels: {{- include "weave-net.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Values.name }}-events
  namespace: default
  labels: {{- include "weave-net.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Values.name }}-events}
subjects:
  - {kind: ServiceAccount, name: {{ .Values.name }}, namespace: {{ .Release.Namespace }}}
---
# Keeps the taint kubernetes.notReadyTaint, and removes kubernetes.startupTaint.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Values.name }}-taints
  labels: {{- include "weave-net.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, patch]
  # The uninstall takes back the reason WeaveIsUp.
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Values.name }}-taints
  labels: {{- include "weave-net.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Values.name }}-taints}
subjects:
  - {kind: ServiceAccount, name: {{ .Values.name }}, namespace: {{ .Release.Namespace }}}
  {{- if include "weave-net.uninstallsByJob" . }}
  - {kind: ServiceAccount, name: {{ .Values.name }}-uninstall, namespace: {{ .Release.Namespace }}}
  {{- end }}
