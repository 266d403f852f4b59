"""Connects `core.pods` to the API server, the mesh and the disk."""
