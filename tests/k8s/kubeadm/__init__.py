"""Clusters that real kubeadm makes, joins and resets."""
