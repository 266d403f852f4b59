{{- include "weave-net.defaults" . -}}
# Used by the containers gossip and npc.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "weave-net.name" . }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
rules:
  # The addresses of the Nodes are the peers of the mesh.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch{{ if .Values.kubernetes.startupTaint }}, patch{{ end }}]
  # Sets the condition NetworkUnavailable.
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch]
  {{- if .Values.networkPolicy.enabled }}
  # Policies, and the objects that policies select.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  - apiGroups: [policy.networking.k8s.io]
    resources: [clusternetworkpolicies]
    verbs: [list, watch]
  # Names for `weave flows`.
  - apiGroups: [""]
    resources: [services]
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
  name: {{ include "weave-net.name" . }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "weave-net.name" . }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "weave-net.name" . }}, namespace: {{ .Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "weave-net.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
rules:
  # Shared by all nodes: the first division of the range, fences of removed peers, the request to uninstall.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weave-net]
    verbs: [get, list, watch, update]
  # RBAC cannot limit `create` to a name.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "weave-net.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "weave-net.name" . }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "weave-net.name" . }}, namespace: {{ .Release.Namespace }}}
---
# Events about Nodes are in the namespace default.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "weave-net.name" . }}-events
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
  name: {{ include "weave-net.name" . }}-events
  namespace: default
  labels: {{- include "weave-net.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "weave-net.name" . }}-events}
subjects:
  - {kind: ServiceAccount, name: {{ include "weave-net.name" . }}, namespace: {{ .Release.Namespace }}}
