{{- include "weave-net.defaults" . -}}
{{- if .Values.web.viewer }}
{{- if not .Values.web.enabled }}
{{- fail "web.viewer=true with web.enabled=false: the viewer uses the certificate of the page; set web.enabled=true." }}
{{- end }}
{{- $name := print .Values.name "-viewer" }}
# A user with this role can use `kubectl weave status`, `why`, `flows` and `policy` without pods/exec.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
rules:
  # The agents, and the objects that a question names.
  - {apiGroups: [""], resources: [nodes, pods, services], verbs: [get, list]}
  - {apiGroups: [apps], resources: [daemonsets, deployments, statefulsets], verbs: [list]}
  # `policy suggest` allows all addresses of the API server, and its calls of webhooks.
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], resourceNames: [kubernetes], verbs: [get]}
  - {apiGroups: [admissionregistration.k8s.io], resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations], verbs: [list]}
  - {apiGroups: [apiregistration.k8s.io], resources: [apiservices], verbs: [list]}
  - {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [list]}
  # It starts from the policies that exist, and names the workloads that have no pod.
  - {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [list]}
  - {apiGroups: [policy.networking.k8s.io], resources: [clusternetworkpolicies], verbs: [list]}
  - {apiGroups: [""], resources: [namespaces], verbs: [list]}
  - {apiGroups: [batch], resources: [cronjobs], verbs: [list]}
  # kubectl uses `get` over WebSocket, and `create` over SPDY.
  - {apiGroups: [""], resources: [pods/portforward], resourceNames: [{{ $name }}-0, {{ $name }}-1], verbs: [get, create]}
---
# Its pods have fixed names, so the role can be limited to them.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
spec:
  # The pod of a dead node is not replaced.
  replicas: 2
  podManagementPolicy: Parallel
  serviceName: {{ $name }}
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels: {app: {{ $name }}}
    spec:
      # Not hostNetwork: a port-forward would then reach every port on the node's loopback address.
      dnsPolicy: Default
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: {{ $name }}}}}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      {{- with include "weave-net.pullSecrets" . }}
      {{- . | trim | nindent 6 }}
      {{- end }}
      securityContext:
        runAsUser: 65534
        runAsGroup: 65534
        # Lets it read its certificate.
        fsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: viewer
          image: {{ include "weave-net.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [python3, -m, weave_cli.viewer, /etc/weave/web]
          # Each question has a process of its own.
          resources:
            requests: {cpu: 5m, memory: 48Mi}
            limits: {memory: 1Gi}
          securityContext: {{- include "weave-net.securityContext" (list . "web" 65534) | nindent 12 }}
          volumeMounts:
            - {name: certificate, mountPath: /etc/weave/web, readOnly: true}
      volumes:
        - name: certificate
          secret:
            defaultMode: 0440
            {{- with .Values.web.existingSecret }}
            secretName: {{ . | quote }}
            {{- else }}
            # The pod starts when the page has filled it.
            secretName: {{ .Values.name }}-web-certificates
            items: [{key: ca.crt, path: ca.crt}, {key: page.crt, path: tls.crt}, {key: page.key, path: tls.key}]
            {{- end }}
---
# It reaches the service remote of the nodes, also in a namespace that denies all by default.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "weave-net.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {app: {{ $name }}}
  policyTypes: [Ingress, Egress]
  egress: [{ports: [{port: 6790}]}]
{{- end }}
