"""`kubectl weave`: the whole cluster from a machine with only a kubeconfig."""
