"""Annotations of a Node that one part of weave-net writes and the uninstall removes."""

# The peer that publishes the pods of the Node in the mesh.
PUBLISHER = "weave-net.io/pod-publisher"
# Some names of ClusterNetworkPolicies that were deleted together with their CRD.
LOST_POLICIES = "weave-net.io/lost-policies"
