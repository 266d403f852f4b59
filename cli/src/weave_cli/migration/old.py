"""Finds the old network of a cluster. No I/O."""

from __future__ import annotations

from weave_cli.console.failure import Unusable
from weave_cli.migration.objects import Cluster
from weave_kubernetes import old_networks
from weave_kubernetes.answers import Object
from weave_kubernetes.objects import names
from weave_kubernetes.old_networks import calico, felix, k3s
from weave_kubernetes.old_networks.form import OldNetwork


def find(cluster: Cluster) -> tuple[OldNetwork, Object]:
    """Returns the network and its DaemonSet, which is empty for k3s. Raises Unusable."""
    found = cluster.old_daemonsets
    if not found and k3s.runs_flannel(cluster.nodes):
        return k3s.NETWORK, {}
    if cluster.moves_from_k3s:
        raise Unusable("the flannel of k3s is already off: see `kubectl weave migration status`")
    match list(dict.fromkeys(filter(None, map(old_networks.run_by, found)))):
        case []:
            known = ", ".join(each.name for each in old_networks.ALL)
            raise Unusable(
                f"the cluster runs none of these networks: {known}. "
                "Others cannot be moved while they run. Replace it in a maintenance window, "
                "as docs/install.md says. Or create a new cluster, and move the workloads"
            )
        case [network]:
            # Older manifests of flannel have one for each architecture.
            return network, max(found, key=_size)
        case several if calico.NETWORK in several:
            raise Unusable(f"Calico runs beside another network: {names(found)}. {felix.UNTESTED}")
        case _:
            raise Unusable(f"there are two old networks: {names(found)}. Delete the unused one")


def _size(daemonset: Object) -> int:
    return int(daemonset.get("status", {}).get("desiredNumberScheduled", 0))
