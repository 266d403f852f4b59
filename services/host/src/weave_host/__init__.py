"""Docker, podman and DNS on a plain host (docs/containers.md)."""
