"""A running fake API server."""

from weave_kubernetes.testing.fixtures import server

__all__ = ["server"]
