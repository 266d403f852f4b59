"""`weave launch`, `stop` and `reset`: the services of a host without Kubernetes."""
