"""What can go wrong in the migration of one cluster. No I/O."""

from __future__ import annotations

import enum
import re
from collections.abc import Iterator, Sequence

from weave_cli.migration import policies
from weave_cli.migration.objects import Cluster, containers, joined, names, variables
from weave_cli.migration.old import WEAVE_NET, OldNetwork
from weave_cli.migration.values import PORT, covering, new_mtu
from weave_kubernetes.answers import Object
from weave_kubernetes.survey import Survey, prefixes
from weave_model.footprint import Footprint
from weave_model.prefix import Prefix, overlap, subtract

_OLDEST_KUBERNETES = (1, 30)
_OTHER_PLUGINS = re.compile(r"multus|calico|cilium/cilium|istio.*/install-cni|linkerd/cni-plugin")
_SOME = 10


class Level(enum.IntEnum):
    """STOP: must change before the install. REVIEW: only the operator can judge it."""

    STOP = 0
    REVIEW = 1
    NOTE = 2


Trap = tuple[Level, str]


def find_traps(
    old: OldNetwork,
    ranges: Sequence[Prefix],
    cluster: Cluster,
    survey: Survey,
    rules: Sequence[Object],
) -> list[Trap]:
    """The gravest come first. `ranges` are the new ones, and `rules` the network policies."""
    both = [*old.ranges, *ranges]
    found = [
        *_kube_proxy(both, survey),
        *((Level.STOP, text) for text in _obstacles(old, both, cluster)),
        *((Level.REVIEW, text) for text in policies.changes(old, ranges, rules)),
        *((Level.REVIEW, text) for text in _surroundings(old, ranges, cluster)),
        *((Level.NOTE, text) for text in _notes(old)),
    ]
    return sorted(found, key=lambda trap: trap[0])


def _kube_proxy(both: Sequence[Prefix], survey: Survey) -> Iterator[Trap]:
    harm = "new pods lose their source address at Services, and policies misjudge them"
    cidr = joined(covering(both, survey)) or '"" (no safe CIDR contains both ranges)'
    remedy = f"clusterCIDR to {cidr}, and restart kube-proxy."
    theirs, mode = survey.proxy_cidrs, survey.detect_local_mode
    if survey.masquerades_all:
        yield Level.REVIEW, f"kube-proxy has masqueradeAll, so old and {harm}."
    if mode not in ("", "ClusterCIDR"):
        text = f"kube-proxy has detectLocalMode {mode}, so {harm}."
        yield Level.STOP, f"{text} Set the mode to ClusterCIDR and {remedy}"
    elif theirs is None:
        text = f"The settings of kube-proxy are not visible. With the old clusterCIDR, {harm}."
        yield Level.REVIEW, f"{text} Set {remedy}"
    elif {each.family for each in subtract(both, theirs)} & {each.family for each in theirs}:
        yield Level.STOP, f"kube-proxy has clusterCIDR {joined(theirs)}, so {harm}. Set {remedy}"


def _obstacles(old: OldNetwork, both: Sequence[Prefix], cluster: Cluster) -> Iterator[str]:
    if old.backend not in ("", "vxlan", "host-gw"):
        # wireguard drops sources outside a node's lease, and ipsec sends them unencrypted.
        yield f"flannel has the backend {old.backend}. Only vxlan and host-gw can carry new pods."
    if aged := [node for node in cluster.nodes if _version(node) < _OLDEST_KUBERNETES]:
        yield f"weave-net needs Kubernetes 1.30 or later. Upgrade {names(aged, _SOME)}."
    if down := [node for node in cluster.nodes if not _is_ready(node)]:
        yield f"No node switches until all are Ready. Repair or delete {names(down, _SOME)}."
    if strays := cluster.pods_in(subtract(prefixes("0.0.0.0/0,::/0"), both)):
        yield (
            f"Pods have addresses outside of {joined(both)}: {names(strays, _SOME)}. "
            "Create them again, or give the true old range with --from."
        )
    if others := [each for each in cluster.daemonsets if _installs_plugin(each)]:
        yield f"New pods would start without the CNI plugins of {names(others)}. Remove them first."


def _surroundings(old: OldNetwork, ranges: Sequence[Prefix], cluster: Cluster) -> Iterator[str]:
    if old.unread:
        yield (
            f"These settings of {old.name} were not read: {', '.join(old.unread)}. "
            "Compare its range, MTU and encryption with the values above."
        )
    if proxied := [pod for pod in cluster.pods if _exempts_only(pod, old.ranges, ranges)]:
        yield f"Add {joined(ranges)} to NO_PROXY of {names(proxied, _SOME)}."
    port = PORT if old.kind == WEAVE_NET else Footprint().port
    yield (
        f"Open TCP {port} and UDP {port}-{port + 3} between the nodes. "
        f"No network that pods or nodes talk to may use {joined(ranges)}. "
        f"Add it wherever a firewall, a route or NO_PROXY of a host names {joined(old.ranges)}."
    )


def _notes(old: OldNetwork) -> Iterator[str]:
    if old.encrypts:
        yield (
            f"{old.kind} encrypts, so keep encryption on: "
            "packets from old to new pods take the new tunnel."
        )
    if not new_mtu(old):
        yield (
            "The MTU of old and new pods may differ. TCP adapts. "
            "The first UDP datagram that is too large gets an ICMP error, and later ones pass."
        )
    if old.kind == WEAVE_NET:
        yield "Multicast does not cross between the networks. Move the pods of a group together."
    else:
        yield "The agents set a strict rp_filter to loose on the devices of flannel."
    yield "networkPolicy.podSource must stay api until the migration is finished."


def _version(node: Object) -> tuple[int, ...]:
    text = node.get("status", {}).get("nodeInfo", {}).get("kubeletVersion", "")
    return tuple(map(int, re.findall(r"\d+", text)[:2])) or _OLDEST_KUBERNETES


def _is_ready(node: Object) -> bool:
    conditions = node.get("status", {}).get("conditions", ())
    return any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)


def _installs_plugin(daemonset: Object) -> bool:
    return any(_OTHER_PLUGINS.search(each["image"]) for each in containers(daemonset))


def _exempts_only(pod: Object, old: Sequence[Prefix], new: Sequence[Prefix]) -> bool:
    given = variables(pod)
    lists = [prefixes(given[name]) for name in ("NO_PROXY", "no_proxy") if name in given]
    return any(overlap(exempt, old) and subtract(new, exempt) for exempt in lists)
