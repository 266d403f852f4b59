{{/*
The account of an uninstall hook, as one hook that cannot outlast a failure. The arguments are the context, the
account's name, the hook's annotations, and the YAML documents of the account, its roles and their bindings.

After a failure, Helm before 3.19 deletes only the hook that has failed, and an interrupted Helm deletes none. So a
short Job becomes the owner of the account, and Kubernetes deletes both when the time to live is over. That Job is in
one List with the account, so every Helm deletes the account if no pod can start.
*/}}
{{- define "weave-net.expiringAccount" -}}
{{- $name := index . 1 }}
{{- $hook := index . 2 }}
{{- $documents := index . 3 }}
{{- $rbac := list "rbac.authorization.k8s.io" }}
{{- with index . 0 }}
apiVersion: v1
kind: List
metadata:
  name: {{ $name }}
  annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-2") $hook) | nindent 4 }}
items:
  {{- range splitList "\n---\n" $documents }}
  {{- $item := fromYaml . }}
  {{- if eq $item.kind "Role" }}
  {{- $account := dict "apiGroups" (list "") "resources" (list "serviceaccounts") "resourceNames" (list $name) "verbs" (list "patch") }}
  {{- $role := dict "apiGroups" $rbac "resources" (list "roles" "rolebindings") "resourceNames" (list $name) "verbs" (list "patch") }}
  {{- $_ := set $item "rules" (concat $item.rules (list $account $role)) }}
  {{- end }}
  - {{ toYaml $item | nindent 4 | trim }}
  {{- end }}
  - apiVersion: batch/v1
    kind: Job
    metadata:
      name: {{ $name }}-expiry
      namespace: {{ .Release.Namespace }}
      labels: {{- include "weave-net.labels" . | nindent 8 }}
      annotations: {{- toYaml (merge (dict "helm.sh/hook-weight" "-1") $hook) | nindent 8 }}
    spec:
      # Longer than the deadline of the Job that uses the account.
      ttlSecondsAfterFinished: 300
      backoffLimit: 2
      activeDeadlineSeconds: 240
      template:
        metadata:
          labels: {app.kubernetes.io/component: expiry}
        spec:
          restartPolicy: Never
          hostNetwork: true
          serviceAccountName: {{ $name }}
          automountServiceAccountToken: false
          nodeSelector: {{- toYaml .Values.nodeSelector | nindent 12 }}
          tolerations: {{- include "weave-net.tolerationsOfJob" . | trim | nindent 12 }}
          {{- with include "weave-net.pullSecrets" . }}
          {{- . | trim | nindent 10 }}
          {{- end }}
          securityContext: {seccompProfile: {type: RuntimeDefault}, runAsUser: 56786, runAsGroup: 56786, runAsNonRoot: true, fsGroup: 56780}
          containers:
            - name: expiry
              image: {{ include "weave-net.image" . | quote }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              command: [python3, -m, weave_installer.jobs.hook_account]
              args: [{{ .Release.Namespace | quote }}, {{ $name }}]
              env:
                - {name: JOB_UID, valueFrom: {fieldRef: {fieldPath: "metadata.labels['batch.kubernetes.io/controller-uid']"}}}
                {{- with include "weave-net.apiServerEnv" . }}
                {{- . | trim | nindent 16 }}
                {{- end }}
              resources: {requests: {cpu: 10m, memory: 32Mi}}
              securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
              volumeMounts:
                - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
          volumes:
            {{- include "weave-net.tokenVolume" . | nindent 12 }}
{{- end }}
{{- end }}
