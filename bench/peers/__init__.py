"""`make bench ARGS='--peers DIR'`: weave-net beside real Calico and kube-router."""
