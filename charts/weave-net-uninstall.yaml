# Rendered from charts/weave-net by scripts/render-chart: ends the agents, and cleans all nodes.
# Applying this file removes nothing, because the CronJob never runs. It is the template of the Job.
#   kubectl apply -f weave-net-uninstall.yaml
#   kubectl -n kube-system create job weave-net-uninstall --from=cronjob/weave-net-uninstall
#   kubectl -n kube-system wait --for=condition=complete --timeout=240s job/weave-net-uninstall
#   kubectl -n kube-system logs job/weave-net-uninstall
#   kubectl delete --ignore-not-found -f weave-net-uninstall.yaml -f weave-net.yaml
#   kubectl -n kube-system delete secret weave-net-mesh
---
# Source: weave-net/templates/uninstall.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: weave-net-uninstall
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
automountServiceAccountToken: false
---
# Source: weave-net/templates/uninstall.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weave-net-uninstall
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
rules:
  # The viewer and the pods of `helm test` must end while the pod network exists.
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [weave-net-viewer], verbs: [delete]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [weave-net-test], verbs: [delete]}
  - {apiGroups: [""], resources: [pods], resourceNames: [weave-net-test], verbs: [delete]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [weave-net], verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [weave-net], verbs: [delete]}
  # The Job ends the agents, and wakes the DaemonSet that cleans the nodes.
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [weave-net, weave-net-sleeve], verbs: [delete]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [weave-net-settings], verbs: [delete]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [weave-net-uninstall], verbs: [get, patch]}
---
# Source: weave-net/templates/uninstall.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weave-net-uninstall
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: weave-net-uninstall}
subjects:
  - {kind: ServiceAccount, name: weave-net-uninstall, namespace: kube-system}
---
# Source: weave-net/templates/uninstall.yaml
apiVersion: batch/v1
kind: CronJob
metadata:
  name: weave-net-uninstall
  namespace: kube-system
  labels:
    name: weave-net
    app.kubernetes.io/version: "0.5.0-dev"
    app.kubernetes.io/managed-by: kubectl
spec:
  suspend: true
  # The 31st of February, in case a tool resumes all CronJobs.
  schedule: "0 0 31 2 *"
  jobTemplate:
    spec:
      # The Job stays for an hour. Its log names the nodes that are not clean.
      ttlSecondsAfterFinished: 3600
      backoffLimit: 0
      activeDeadlineSeconds: 240
      template:
        metadata:
          labels: {app.kubernetes.io/component: uninstall}
        spec:
          restartPolicy: Never
          # The pod network is removed while this Job runs.
          hostNetwork: true
          serviceAccountName: weave-net-uninstall
          automountServiceAccountToken: false
          nodeSelector:
            kubernetes.io/os: linux
          tolerations:
            - {key: node.kubernetes.io/not-ready, operator: Exists}
            - {key: node.kubernetes.io/unschedulable, operator: Exists}
            - {key: node.kubernetes.io/network-unavailable, operator: Exists}
            - {key: node.kubernetes.io/disk-pressure, operator: Exists}
            - {key: node.kubernetes.io/memory-pressure, operator: Exists}
            - {key: node.kubernetes.io/pid-pressure, operator: Exists}
            - {key: node-role.kubernetes.io/control-plane, operator: Exists}
            - {key: CriticalAddonsOnly, operator: Exists}
            - {key: "weave-net.io/not-ready", operator: Exists}
          securityContext: {seccompProfile: {type: RuntimeDefault}, runAsUser: 56786, runAsGroup: 56786, runAsNonRoot: true, fsGroup: 56780}
          containers:
            - name: uninstall
              image: "docker.io/library/weave-net:0.5.0-dev"
              imagePullPolicy: IfNotPresent
              command: [python3, -m, weave_installer.jobs.uninstall]
              args: [all, "kube-system", weave-net]
              env:
                - {name: JOB_UID, valueFrom: {fieldRef: {fieldPath: "metadata.labels['batch.kubernetes.io/controller-uid']"}}}
                - {name: IMAGE, value: "docker.io/library/weave-net:0.5.0-dev"}
                - {name: CLEANUP_COMMAND, value: "kubectl weave cleanup --image=$(IMAGE)"}
              resources: {requests: {cpu: 10m, memory: 32Mi}}
              securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
              volumeMounts:
                - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
          volumes:
            - name: api-access
              projected:
                defaultMode: 0440
                sources:
                  - serviceAccountToken: {path: token, expirationSeconds: 3607}
                  - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
                  - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
