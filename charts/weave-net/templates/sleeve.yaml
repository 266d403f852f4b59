{{- include "weave-net.defaults" . -}}
{{- if include "weave-net.encrypts" . }}
# Encrypts packets on nodes whose kernel has no WireGuard. An update of the agent does not end these pods.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Values.name }}-sleeve
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
spec:
  # The old process stays if the new one ends at its start.
  minReadySeconds: 10
  updateStrategy:
    {{- if eq (.Values.updateStrategy.type | default "") "OnDelete" }}
    type: OnDelete
    {{- else }}
    type: RollingUpdate
    # The new process waits next to the old one, and takes its place at once.
    rollingUpdate: {maxSurge: 100%, maxUnavailable: 0}
    {{- end }}
  selector:
    matchLabels: {app: {{ .Values.name }}-sleeve}
  template:
    metadata:
      labels: {{- merge (dict "app" (print .Values.name "-sleeve")) .Values.podLabels | toYaml | nindent 8 }}
      {{- with include "weave-net.appArmorAnnotations" (list . "sleeve") }}
      annotations: {{- . | trim | nindent 8 }}
      {{- end }}
    spec:
      # Without it the pod would need the network that it carries.
      hostNetwork: true
      dnsPolicy: Default
      priorityClassName: {{ .Values.priorityClassName | quote }}
      automountServiceAccountToken: false
      # The process stays until the router can give its devices to the next one, or has removed them.
      terminationGracePeriodSeconds: 300
      {{- with include "weave-net.pullSecrets" . }}
      {{- . | trim | nindent 6 }}
      {{- end }}
      {{- include "weave-net.placement" . | nindent 6 }}
      securityContext: {{- include "weave-net.podSecurityContext" (list . dict) | nindent 8 }}
      containers:
        - name: sleeve
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/libexec/weave/start-sleeve]
          {{- with include "weave-net.portEnv" . }}
          env: {{- . | nindent 12 }}
          {{- end }}
          resources: {{- include "weave-net.resources" (list . "sleeve") | nindent 12 }}
          securityContext: {{- include "weave-net.securityContext" (list . "sleeve" 56793) | nindent 12 }}
          volumeMounts:
            - {name: router, mountPath: /run/weave/sleeve}
      volumes:
        # Here the router opens the socket that gives devices to this process.
        - {name: router, hostPath: {path: /run/weave/sleeve, type: DirectoryOrCreate}}
{{- end }}
