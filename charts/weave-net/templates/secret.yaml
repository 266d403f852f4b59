{{- include "weave-net.defaults" . -}}
{{- if and .Values.mesh.secret.enabled (not .Values.mesh.secret.existingSecret) }}
{{- if include "weave-net.seesCluster" . }}
{{- $kept := lookup "v1" "Secret" .Release.Namespace (print .Values.name "-mesh") }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Values.name }}-mesh
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
  {{- if include "weave-net.reinstaller" . }}
  annotations: {helm.sh/resource-policy: keep}
  {{- end }}
type: Opaque
data:
{{- if and $kept $kept.data }}
  {{- toYaml $kept.data | nindent 2 }}
{{- else }}
  password: {{ randAlphaNum 48 | b64enc }}
{{- end }}
{{- else }}
# Rendered manifests hold no secret, so they can be published, and applied again. This Job creates it once.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "weave-net.secretJob" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "weave-net.secretJob" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ .Values.name }}], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "weave-net.secretJob" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "weave-net.secretJob" . }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "weave-net.secretJob" . }}, namespace: {{ .Release.Namespace }}}
---
{{- $pod := include "weave-net.secretPod" . }}
apiVersion: batch/v1
kind: Job
metadata:
  # Kubernetes refuses to change the pod of a Job, so another pod needs another name.
  name: {{ include "weave-net.secretJob" . }}-{{ sha256sum $pod | trunc 8 }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
  # Otherwise Argo CD would miss the finished Job, and create it again and again. The agents wait for it, so not PostSync.
  annotations: {argocd.argoproj.io/hook: Sync}
spec:
  ttlSecondsAfterFinished: 60
  template:
    metadata:
      labels: {app.kubernetes.io/component: secret}
    spec: {{- $pod | nindent 6 }}
{{- end }}
{{- end }}

{{- define "weave-net.secretJob" -}}
{{ eq .Values.name "weave-net" | ternary "weave" .Values.name }}-secret
{{- end }}

{{- define "weave-net.secretPod" -}}
restartPolicy: OnFailure
hostNetwork: true
dnsPolicy: Default
priorityClassName: {{ .Values.priorityClassName | quote }}
serviceAccountName: {{ include "weave-net.secretJob" . }}
automountServiceAccountToken: false
nodeSelector: {{- toYaml .Values.nodeSelector | nindent 2 }}
tolerations: {{- include "weave-net.tolerationsOfJob" . | trim | nindent 2 }}
  # All nodes of a new cluster may have such a taint. A node that does not answer also has NoExecute.
  - {operator: Exists, effect: NoSchedule}
{{- include "weave-net.pullSecrets" . }}
securityContext: {fsGroup: 56780, seccompProfile: {type: RuntimeDefault}}
containers:
  - name: secret
    image: {{ include "weave-net.image" . | quote }}
    imagePullPolicy: {{ .Values.image.pullPolicy }}
    command: [python3, -m, weave_installer.jobs.first_secret]
    args: [{{ .Release.Namespace | quote }}, {{ .Values.name }}-mesh{{ if not .Values.mesh.secret.required }}, --introduce{{ end }}]
    {{- with include "weave-net.apiServerEnv" . }}
    env: {{- . | trim | nindent 6 }}
    {{- end }}
    resources: {requests: {cpu: 10m, memory: 32Mi}}
    securityContext: {{- include "weave-net.securityContext" (list . "secret" 56786) | nindent 6 }}
    volumeMounts:
      - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
volumes:
  {{- include "weave-net.tokenVolume" . | nindent 2 }}
{{- end }}
