{{/*
The account of Helm's uninstall, as one hook that cannot outlast a failure. The arguments are the context, the
account's name and the hook's annotations.

After a failure, Helm before 3.19 deletes only the hook that has failed, and an interrupted Helm deletes none. So a
short Job becomes the owner of the account, and Kubernetes deletes both when the time to live is over. That Job is in
one List with the account, so every Helm deletes the account if no pod can start.
*/}}
{{- define "weave-net.hookAccount" -}}
{{- $top := index . 0 }}
{{- $name := index . 1 }}
{{- $hook := index . 2 -}}
apiVersion: v1
kind: List
metadata:
  name: {{ $name }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-2") $hook) | nindent 4 }}
items:
  - apiVersion: v1
    kind: ServiceAccount
    metadata:
      name: {{ $name }}
      namespace: {{ $top.Release.Namespace }}
      labels: {{- include "weave-net.labels" $top | nindent 8 }}
      annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-4") $hook) | nindent 8 }}
    automountServiceAccountToken: false
  {{- range $kind := list "Role" "ClusterRole" }}
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: {{ $kind }}
    metadata:
      name: {{ $name }}
      {{- if eq $kind "Role" }}
      namespace: {{ $top.Release.Namespace }}
      {{- end }}
      labels: {{- include "weave-net.labels" $top | nindent 8 }}
      annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-4") $hook) | nindent 8 }}
    rules:
      {{- if eq $kind "Role" }}
      {{- include "weave-net.uninstallRules" $top.Values.name | nindent 6 }}
      - {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ $name }}], verbs: [get, delete]}
      # The first Job becomes the owner of this account, and the last one ends it.
      - {apiGroups: [""], resources: [serviceaccounts], resourceNames: [{{ $name }}], verbs: [patch]}
      - {apiGroups: [rbac.authorization.k8s.io], resources: [roles, rolebindings], resourceNames: [{{ $name }}], verbs: [patch]}
      - {apiGroups: [batch], resources: [jobs], resourceNames: [{{ $name }}-expiry], verbs: [delete]}
      {{- else }}
      - {apiGroups: [""], resources: [nodes], verbs: [get, list, patch]}
      - {apiGroups: [""], resources: [nodes/status], verbs: [patch]}
      - {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles], resourceNames: [{{ $name }}], verbs: [patch]}
      - {apiGroups: [rbac.authorization.k8s.io], resources: [clusterrolebindings], resourceNames: [{{ $name }}], verbs: [get, delete]}
      {{- end }}
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: {{ $kind }}Binding
    metadata:
      name: {{ $name }}
      {{- if eq $kind "Role" }}
      namespace: {{ $top.Release.Namespace }}
      {{- end }}
      labels: {{- include "weave-net.labels" $top | nindent 8 }}
      annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-3") $hook) | nindent 8 }}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $name }}}
    subjects:
      - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ $top.Release.Namespace }}}
  {{- end }}
  - apiVersion: batch/v1
    kind: Job
    metadata:
      name: {{ $name }}-expiry
      namespace: {{ $top.Release.Namespace }}
      labels: {{- include "weave-net.labels" $top | nindent 8 }}
      annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-2") $hook) | nindent 8 }}
    spec:
      # Longer than the deadline of the Job that uses the account.
      ttlSecondsAfterFinished: 300
      backoffLimit: 2
      {{- include "weave-net.uninstallJob" (list $top "prepare" $name) | nindent 6 }}
{{- end }}
