{{- include "weave-net.defaults" . -}}
{{- if .Values.web.enabled }}
{{- $own := print .Values.name "-web-certificates" }}
{{- if not .Values.web.existingSecret }}
# Empty, so that rendered manifests hold no key. The init container of the page fills it once.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $own }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
type: Opaque
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $own }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $own }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ $own }}], verbs: [get, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $own }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $own }}}
subjects:
  - {kind: ServiceAccount, name: {{ $own }}, namespace: {{ .Release.Namespace }}}
---
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Values.name }}-web
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
spec:
  replicas: 1
  # Two pods would share the limits of one remote client.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: {{ .Values.name }}-web}
  template:
    metadata:
      labels: {app: {{ .Values.name }}-web}
    spec:
      # So the page shows faults of the pod network, and an uninstall can delete the pod.
      hostNetwork: true
      dnsPolicy: Default
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      {{- with include "weave-net.pullSecrets" . }}
      {{- . | trim | nindent 6 }}
      {{- end }}
      securityContext:
        runAsUser: 65534
        runAsGroup: 65534
        runAsNonRoot: true
        # Lets the page read its certificate.
        fsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
      {{- if .Values.web.existingSecret }}
      # If it were left out, Kubernetes would keep the former account.
      serviceAccountName: default
      {{- else }}
      serviceAccountName: {{ $own }}
      initContainers:
        - name: certificates
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python3, -m, weave_cli.web.certificates, {{ .Release.Namespace | quote }}, {{ $own }}, /etc/weave/web]
          {{- with include "weave-net.apiServerEnv" . }}
          env: {{- . | trim | nindent 12 }}
          {{- end }}
          resources: {{- include "weave-net.resources" (list . "web") | nindent 12 }}
          securityContext: {{- include "weave-net.securityContext" (list . "web" 65534) | nindent 12 }}
          volumeMounts:
            - {name: certificate, mountPath: /etc/weave/web}
            - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      {{- end }}
      containers:
        - name: web
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          # It listens on loopback only. The address in its log contains a secret key.
          command: [weave, web, --forever, --port, "6792", --node, $(NODE), --certificates, /etc/weave/web]
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
            {{- with include "weave-net.portEnv" . }}
            {{- . | nindent 12 }}
            {{- end }}
          resources: {{- include "weave-net.resources" (list . "web") | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: certificate, mountPath: /etc/weave/web, readOnly: true}
      volumes:
        {{- if .Values.web.existingSecret }}
        - name: certificate
          secret: {secretName: {{ .Values.web.existingSecret | quote }}, defaultMode: 0440}
        {{- else }}
        - {name: certificate, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
        {{- include "weave-net.tokenVolume" . | nindent 8 }}
        {{- end }}
{{- end }}
