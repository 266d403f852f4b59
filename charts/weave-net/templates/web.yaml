{{- include "weave-net.defaults" . -}}
{{- if .Values.web.enabled }}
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
        - name: certificate
          secret: {secretName: {{ .Values.web.existingSecret | quote }}, defaultMode: 0440}
{{- end }}
