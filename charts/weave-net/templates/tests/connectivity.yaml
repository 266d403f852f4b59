{{- include "weave-net.defaults" . -}}
{{- if include "weave-net.hasHooks" . }}
# `helm test`: starts a web server pod on every node. Another pod fetches a page from each, by its pod address.
{{- /* All hooks have the name of the pod: `--logs` of Helm 3.19 and 4.2 reads a pod for each hook, and fails without one. */}}
{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $restricted := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Values.name }}-test
  namespace: {{ .Release.Namespace }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-2") $hook) | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Values.name }}-test
  namespace: {{ .Release.Namespace }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-2") $hook) | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Values.name }}-test
  namespace: {{ .Release.Namespace }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Values.name }}-test}
subjects:
  - {kind: ServiceAccount, name: {{ .Values.name }}-test, namespace: {{ .Release.Namespace }}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Values.name }}-test
  namespace: {{ .Release.Namespace }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 4 }}
spec:
  selector:
    matchLabels: {app: {{ .Values.name }}-test}
  template:
    metadata:
      labels: {app: {{ .Values.name }}-test}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      {{- include "weave-net.placement" . | nindent 6 }}
      {{- with include "weave-net.pullSecrets" . }}
      {{- . | trim | nindent 6 }}
      {{- end }}
      securityContext: {runAsUser: 65534, runAsGroup: 65534, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: server
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          # A node without IPv6 refuses `::`, which also means all IPv4 addresses.
          command: [sh, -c, "for all in :: 0.0.0.0; do python3 -m http.server 8080 --bind $all --directory /usr/libexec/weave; done"]
          securityContext: {{- toYaml $restricted | nindent 12 }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Values.name }}-test
  namespace: {{ .Release.Namespace }}
  # The pod stays until the next run or the uninstall, because `helm test --logs` reads its log.
  annotations: {helm.sh/hook: test, helm.sh/hook-weight: "0", helm.sh/hook-delete-policy: before-hook-creation}
spec:
  restartPolicy: Never
  serviceAccountName: {{ .Values.name }}-test
  automountServiceAccountToken: false
  nodeSelector: {{- toYaml .Values.nodeSelector | nindent 4 }}
  tolerations: {{- include "weave-net.tolerationsOfJob" . | trim | nindent 4 }}
  {{- with include "weave-net.pullSecrets" . }}
  {{- . | trim | nindent 2 }}
  {{- end }}
  securityContext:
    runAsUser: 56786
    runAsGroup: 56786
    runAsNonRoot: true
    fsGroup: 56780
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: test
      image: {{ include "weave-net.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      command: [python3, -m, weave_installer.jobs.connectivity]
      args: [{{ .Release.Namespace }}, app={{ .Values.name }}-test, "8080"]
      {{- /* A server at a loopback address is not there in the pod network. The Service address works then. */}}
      {{- if not (regexMatch "^(127[.]|localhost:|\\[::1\\])" .Values.kubernetes.apiServer) }}
      {{- with include "weave-net.apiServerEnv" . }}
      env: {{- . | trim | nindent 8 }}
      {{- end }}
      {{- end }}
      securityContext: {{- toYaml $restricted | nindent 8 }}
      volumeMounts:
        - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
  volumes:
    {{- include "weave-net.tokenVolume" . | nindent 4 }}
{{- end }}
