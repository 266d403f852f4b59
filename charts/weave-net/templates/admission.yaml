{{- include "weave-net.defaults" . -}}
{{- if and .Values.kubernetes.admissionPolicy (include "weave-net.canLimitAccount" .) }}
{{- $account := printf "system:serviceaccount:%s:%s" .Release.Namespace .Values.name }}
{{- /* Agents that an upgrade has not replaced yet may have the default. */}}
{{- $notReady := list "weave-net.io/not-ready" .Values.kubernetes.notReadyTaint | uniq }}
# Each node has a token of the agents' account. RBAC can limit it neither to its own Node nor to some fields.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ .Values.name }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [nodes, nodes/status, configmaps, events]}
      - {apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [daemonsets]}
  matchConditions:
    - name: our-accounts
      expression: request.userInfo.username in ['{{ $account }}', '{{ $account }}-uninstall']
  variables:
    - name: isAgent
      expression: request.userInfo.username == '{{ $account }}'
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
        {{- include "weave-net.onlyChanges" (list ".?metadata" "key in ['managedFields', 'resourceVersion'] || (variables.isNode && key in ['annotations', 'labels'])") | nindent 8 }} &&
        {{- include "weave-net.onlyChanges" (list ".?metadata.?annotations" "key.startsWith('weave-net.io/')") | nindent 8 }}
    # The uninstall removes the label of a migration.
    - message: the labels of a Node may not change
      reason: Forbidden
      expression: >-
        !variables.isNode ||
        {{- include "weave-net.onlyChanges" (list ".?metadata.?labels" "!variables.isAgent && key == 'weave-net.io/switched' && !variables.new.?metadata.?labels[?key].hasValue()") | nindent 8 }}
    - message: of a Node's spec, only the taints may change
      reason: Forbidden
      expression: >-
        !variables.isNode ||
        {{- include "weave-net.onlyChanges" (list ".?spec" "key == 'taints'") | nindent 8 }}
    - message: only the taint {{ .Values.kubernetes.notReadyTaint }}:NoSchedule may be added, and only by an agent
      reason: Forbidden
      expression: >-
        !variables.isNode || variables.new.?spec.?taints.orValue([]).all(taint,
        taint in variables.old.?spec.?taints.orValue([]) ||
        (variables.isAgent && taint.key in {{ $notReady | toJson }} && taint.effect == 'NoSchedule'))
    # The value marks the taint of an agent that had another key.
    - message: only the taints of {{ .Values.name }} may be removed
      reason: Forbidden
      expression: >-
        !variables.isNode || variables.old.?spec.?taints.orValue([]).all(taint,
        taint in variables.new.?spec.?taints.orValue([]) ||
        taint.?value.orValue('') == 'weave-net.io' ||
        taint.key in {{ append $notReady .Values.kubernetes.startupTaint | compact | toJson }})
    - message: of a Node's status, only the condition NetworkUnavailable may change
      reason: Forbidden
      expression: >-
        !variables.isNode ||
        {{- include "weave-net.onlyChanges" (list ".?status" "key == 'conditions'") | nindent 8 }} &&
        variables.new.?status.?conditions.orValue([]).filter(each, each.type != 'NetworkUnavailable') ==
        variables.old.?status.?conditions.orValue([]).filter(each, each.type != 'NetworkUnavailable')
    - message: the ConfigMap must stay changeable and deletable
      reason: Forbidden
      expression: >-
        !variables.isConfigMap ||
        {{- include "weave-net.onlyChanges" (list "" "key in ['apiVersion', 'kind', 'metadata', 'data']") | nindent 8 }} &&
        (request.operation != 'CREATE' || !has(variables.new.metadata.finalizers))
    - message: only the ConfigMap {{ .Values.name }}, without an owner, may be created
      reason: Forbidden
      expression: >-
        !variables.isConfigMap || request.operation != 'CREATE' ||
        (variables.new.metadata.name == '{{ .Values.name }}' && !has(variables.new.metadata.ownerReferences))
    # A key can also be written with an escaped letter, such as _77eave.format.
    - message: an agent may not change the format
      reason: Forbidden
      expression: >-
        !variables.isConfigMap ||
        {{- include "weave-net.onlyChanges" (list ".?data" "!key.matches('^weave[.]format$|_([46][1-9a-f]|[57][0-9a])')") | nindent 8 }}
    # The pods of the DaemonSet that the uninstall wakes run as root.
    - message: of a DaemonSet's spec, only the nodeSelector may change
      reason: Forbidden
      expression: >-
        !variables.isDaemonSet ||
        {{- include "weave-net.onlyChanges" (list ".?spec" "key == 'template'") | nindent 8 }} &&
        {{- include "weave-net.onlyChanges" (list ".?spec.?template" "key == 'spec'") | nindent 8 }} &&
        {{- include "weave-net.onlyChanges" (list ".?spec.?template.?spec" "key == 'nodeSelector'") | nindent 8 }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ .Values.name }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
spec:
  policyName: {{ .Values.name }}
  validationActions: [Deny]
{{- end }}

{{/* CEL: whether a map differs only in some keys. The argument is a list: its path in the object, and a condition on `key`. */}}
{{- define "weave-net.onlyChanges" -}}
{{- $default := empty (first .) | ternary "" ".orValue({})" -}}
[variables.new{{ first . }}{{ $default }}, variables.old{{ first . }}{{ $default }}].all(side, side.all(key,
({{ last . }}) ||
variables.new{{ first . }}[?key] == variables.old{{ first . }}[?key]))
{{- end }}
