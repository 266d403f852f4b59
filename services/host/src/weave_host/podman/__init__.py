"""The plugin for netavark, the network back-end of podman."""
