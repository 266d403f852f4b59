"""Canal is one DaemonSet: flannel carries packets between nodes, and Calico connects the pods."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from weave_kubernetes.old_networks import calico, felix, flannel
from weave_kubernetes.old_networks.form import Finding, Level, OldNetwork, Remains, Settings, Sight
from weave_model.prefix import Family


def _read(sight: Sight) -> Settings:
    return replace(
        flannel.NETWORK.read(sight),
        enforces_policies=True,
        enforces_cluster_policies=felix.enforces_cluster_policies(sight),
    )


def _check(sight: Sight) -> Iterator[Finding]:
    if reason := felix.why_unreadable(sight):
        yield Finding(Level.STOP, reason)
        return
    settings = _read(sight)
    if any(each.family is Family.IPV6 for each in settings.ranges):
        yield Finding(Level.STOP, f"Canal has IPv6. {felix.UNTESTED}.")
    if settings.routes_without_tunnel:
        yield Finding(Level.STOP, f"Canal has host-gw or DirectRouting. {felix.UNTESTED}.")
    yield from flannel.NETWORK.check(sight)
    yield from (Finding(Level.STOP, text) for text in felix.obstacles(sight))
    yield from felix.pins(sight)


NETWORK = OldNetwork(
    name="Canal",
    is_agent=lambda item: calico.NETWORK.is_agent(item) and flannel.NETWORK.is_agent(item),
    plugin=calico.NETWORK.plugin,
    read=_read,
    check=_check,
    resources=felix.RESOURCES,
    removal=felix.REMOVAL,
    down_reason=felix.DOWN_REASON,
    remains=Remains.of_all(
        [
            flannel.NETWORK.remains,
            felix.REMAINS,
            Remains(folders=("var/lib/cni/networks/k8s-pod-network",)),
        ]
    ),
)
