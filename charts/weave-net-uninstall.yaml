# Rendered from charts/weave-net by scripts/render-chart: tells all nodes to clean up, and waits.
# Applying this file removes nothing, because the CronJob never runs. It is the template of the Job.
#   kubectl apply -f weave-net-uninstall.yaml
#   kubectl -n kube-system create job weave-net-uninstall --from=cronjob/weave-net-uninstall
#   kubectl -n kube-system wait --for=condition=complete --timeout=240s job/weave-net-uninstall
#   kubectl -n kube-system logs job/weave-net-uninstall
#   kubectl delete --ignore-not-found -f weave-net-uninstall.yaml -f weave-net.yaml
#   kubectl -n kube-system delete secret weave-net-mesh
---
# Source: weave-net/templates/uninstall.yaml
# Tells all nodes to clean up before the release is deleted, and waits until they have confirmed it.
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
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weave-net]
    verbs: [get, update, patch, delete]
  # In a large cluster, each node confirms with a ConfigMap of its own.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create, list]
  # Confirms the request where no agent can write.
  - apiGroups: [apps]
    resources: [daemonsets/status]
    resourceNames: [weave-net]
    verbs: [patch]
  # The pods of web.viewer must end while the network still exists.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [weave-net-viewer]
    verbs: [delete]
  # So must those that `helm test` has left.
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [weave-net-test]
    verbs: [delete]
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [weave-net-test]
    verbs: [delete]
  # Finds the nodes that run an agent.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  # Finds out whether Helm has started the Job.
  - apiGroups: [batch]
    resources: [jobs]
    resourceNames: [weave-net-uninstall]
    verbs: [get]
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
  # The Job stays for an hour. Its log names the nodes that did not clean up.
spec:
  suspend: true
  # The 31st of February, in case a tool resumes all CronJobs.
  schedule: "0 0 31 2 *"
  jobTemplate:
    spec:
      ttlSecondsAfterFinished: 3600
      backoffLimit: 2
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
          securityContext:
            seccompProfile: {type: RuntimeDefault}
            runAsUser: 56786
            runAsGroup: 56786
            runAsNonRoot: true
            fsGroup: 56780
          containers:
            - name: uninstall
              image: "docker.io/library/weave-net:0.5.0-dev"
              imagePullPolicy: IfNotPresent
              command: [python3, -m, weave_gossip.kubernetes.uninstall]
              args: [kube-system, weave-net, "name=weave-net"]
              env:
                - {name: WEAVE_UNINSTALL_JOB, value: weave-net-uninstall}
                - {name: IMAGE, value: "docker.io/library/weave-net:0.5.0-dev"}
                - {name: CLEANUP_COMMAND, value: "kubectl weave cleanup --image=$(IMAGE)"}
              resources: {requests: {cpu: 10m, memory: 32Mi}}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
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
