{{- include "weave-net.defaults" . -}}
{{- if include "weave-net.encrypts" . }}
# Encrypts packets on nodes whose kernel has no WireGuard. An update of the agent does not end these pods.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weave-net-sleeve
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
spec:
  updateStrategy:
    type: RollingUpdate
    # The new process waits next to the old one, and takes its place at once.
    rollingUpdate: {maxSurge: 100%, maxUnavailable: 0}
  selector:
    matchLabels: {app: weave-net-sleeve}
  template:
    metadata:
      labels: {app: weave-net-sleeve}
    spec:
      # Without it the pod would need the network that it carries.
      hostNetwork: true
      dnsPolicy: Default
      priorityClassName: {{ .Values.priorityClassName | quote }}
      automountServiceAccountToken: false
      # The process stays until the router can give its devices to the next one.
      terminationGracePeriodSeconds: 60
      {{- with include "weave-net.pullSecrets" . }}
      {{- . | trim | nindent 6 }}
      {{- end }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      securityContext:
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: sleeve
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/libexec/weave/start-sleeve]
          resources: {{- include "weave-net.resources" (list . "sleeve") | nindent 12 }}
          securityContext:
            runAsUser: 56793
            runAsGroup: 56793
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: router, mountPath: /run/weave/sleeve}
      volumes:
        # Here the router opens the socket that gives devices to this process.
        - {name: router, hostPath: {path: /run/weave/sleeve, type: DirectoryOrCreate}}
{{- end }}
