"""The networks that a cluster can migrate from. No I/O.

Each has one module, which says how to recognise it, what to check before a move, and what to remove
afterwards (`form`). The command, the preflight, the router and cni-shim do the I/O.
"""

from __future__ import annotations

from weave_kubernetes.old_networks import calico, canal, flannel, k3s, weave_net
from weave_kubernetes.old_networks.form import OldNetwork, Remains
lazy from weave_kubernetes.answers import Object

# The agent of Canal also looks like those of Calico and flannel, so it comes before them.
ALL = (weave_net.NETWORK, canal.NETWORK, calico.NETWORK, flannel.NETWORK, k3s.NETWORK)
# The manifest is gone when a migration finishes, so nothing tells which network it was.
REMAINS = Remains.of_all(each.remains for each in ALL)


def run_by(item: Object) -> OldNetwork | None:
    """Returns the network whose agent a DaemonSet or a pod runs.

    The chart has the same patterns in _migration.tpl.
    """
    return next((each for each in ALL if each.is_agent(item)), None)
