"""This package installs weave-net in a Kubernetes cluster, and removes it again."""
