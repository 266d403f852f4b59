"""A cluster of kubeadm whose workers stand behind masquerading routers."""
