{{- include "weave-net.defaults" . -}}
{{- if .Values.migration.from }}
# Only during a migration. An agent does not begin beside a Calico with settings or policies that it cannot carry over.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Values.name }}-migration
  labels: {{- include "weave-net.labels" . | nindent 4 }}
rules:
  - apiGroups: [crd.projectcalico.org]
    resources: [bgppeers, clusterinformations, felixconfigurations, globalnetworkpolicies, hostendpoints, ippools, networkpolicies]
    verbs: [list]
  - apiGroups: [policy.networking.k8s.io]
    resources: [adminnetworkpolicies, baselineadminnetworkpolicies]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Values.name }}-migration
  labels: {{- include "weave-net.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Values.name }}-migration}
subjects:
  - {kind: ServiceAccount, name: {{ .Values.name }}, namespace: {{ .Release.Namespace }}}
{{- end }}
