"""Keeps the kernel as planned: the reconciler, and the events and paths that feed it."""
