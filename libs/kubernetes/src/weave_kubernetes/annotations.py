"""Annotations of a Node that one part of weave-net writes and the uninstall removes."""

# The peer that publishes the pods of the Node in the mesh.
PUBLISHER = "weave-net.io/pod-publisher"
