"""What can go wrong in the migration of one cluster. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from weave_cli.migration import nodes, policies
from weave_cli.migration.objects import Cluster
from weave_cli.migration.values import covering, new_mtu
from weave_kubernetes.answers import Object
from weave_kubernetes.objects import containers, joined, names, variables
from weave_kubernetes.old_networks import k3s
from weave_kubernetes.old_networks.form import SOME, Finding, Level, OldNetwork, Settings, Sight
from weave_kubernetes.old_networks.references import has_image
from weave_kubernetes.survey import Survey, prefixes
from weave_model.footprint import Footprint
from weave_model.prefix import Prefix, overlap, subtract

_IPVS = re.compile(r"""(--proxy-mode[= ]|(?<!\w)mode["']?: *)["']?ipvs""")
_OTHER_PLUGINS = r"multus|cilium/cilium"
_MESH_PLUGINS = r"istio.*/install-cni|linkerd/cni-plugin"
_PROXY_HARM = "new pods lose their source address at Services, and policies misjudge them"
_IPVS_UNTESTED = "kube-proxy uses IPVS. No test covers a move with it, so try a test cluster first."

Trap = tuple[Level, str]


def find_traps(
    network: OldNetwork,
    old: Settings,
    sight: Sight,
    cluster: Cluster,
    survey: Survey,
    tiered: Sequence[Object],
) -> list[Finding]:
    """The gravest come first. `tiered` are the ClusterNetworkPolicies."""
    both, name = [*old.ranges, *sight.new_ranges], network.name
    is_k3s = network is k3s.NETWORK
    reviews = [
        *policies.changes(name, old, sight, tiered),
        *nodes.limits(cluster.nodes, has_multicast=old.carries_multicast),
        *([_IPVS_UNTESTED] if sight.has_ipvs else ()),
        *_surroundings(name, old, sight.new_ranges, cluster),
    ]
    general = [
        *(_proxy_of_k3s(both, cluster, survey) if is_k3s else _kube_proxy(both, survey)),
        *((Level.STOP, text) for text in _obstacles(both, cluster)),
        *((Level.STOP, text) for text in nodes.obstacles(cluster.nodes)),
        *_underlay(name, old),
        *((Level.REVIEW, text) for text in reviews),
        *((Level.NOTE, text) for text in _notes(name, old)),
    ]
    found = [*network.check(sight), *(Finding(*each) for each in general)]
    return sorted(found, key=lambda finding: finding.level)


def why_k3s_cannot_move(cluster: Cluster) -> str:
    """Empty if its layout is one that the tests move without an outage."""
    found = list(k3s.untested(cluster.nodes))
    if others := _with_image(cluster, f"{_OTHER_PLUGINS}|{_MESH_PLUGINS}|kube-router"):
        found.append(f"the DaemonSet {names(others)}")
    text = f"The move without an outage is not tested for k3s with {'; '.join(found)}."
    return f"{text} {k3s.SHORT_WAY}" if found else ""


def _proxy_of_k3s(both: Sequence[Prefix], cluster: Cluster, survey: Survey) -> Iterator[Trap]:
    if survey.masquerades_all:
        yield Level.REVIEW, f"kube-proxy has masquerade-all, so old and {_PROXY_HARM}."
    if step := k3s.proxy_step(cluster.nodes, both, covering(both, survey)):
        yield Level.STOP, f"kube-proxy knows only the old range, so {_PROXY_HARM}. First {step}."


def _kube_proxy(both: Sequence[Prefix], survey: Survey) -> Iterator[Trap]:
    harm = _PROXY_HARM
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


def has_ipvs(proxy: Sequence[Object], cluster: Cluster) -> bool:
    """Tells whether kube-proxy uses IPVS. `proxy` is its ConfigMap."""
    texts = [text for each in proxy for text in each.get("data", {}).values()]
    texts += (
        " ".join([*each.get("command", ()), *each.get("args", ())])
        for pod in cluster.pods
        for each in containers(pod)
        if each.get("name") == "kube-proxy"
    )
    return any(map(_IPVS.search, texts))


def _underlay(name: str, old: Settings) -> Iterator[Trap]:
    if not old.own_underlay:
        return
    text = (
        f"{name} reaches other nodes by {old.own_underlay}, but weave-net uses their "
        "InternalIP. If the old way is a VPN or a private network, packets to new pods leave it."
    )
    remedy = "To keep the way, give each kubelet its address there with --node-ip."
    if old.routes_without_tunnel:
        yield Level.STOP, f"{text} Without a tunnel they cannot be encrypted. {remedy}"
    else:
        yield Level.REVIEW, f"{text} So encryption is on above. {remedy}"


def _obstacles(both: Sequence[Prefix], cluster: Cluster) -> Iterator[str]:
    if strays := cluster.pods_in(subtract(prefixes("0.0.0.0/0,::/0"), both)):
        yield (
            f"Pods have addresses outside of {joined(both)}: {names(strays, SOME)}. "
            "Create them again, or give the true old range with --from."
        )
    if others := _with_image(cluster, _OTHER_PLUGINS):
        yield f"New pods would start without the CNI plugins of {names(others)}. Remove them first."


def _surroundings(
    name: str, old: Settings, ranges: Sequence[Prefix], cluster: Cluster
) -> Iterator[str]:
    if old.unread:
        yield (
            f"These settings of {name} were not read: {', '.join(old.unread)}. "
            "Compare its range, MTU and encryption with the values above."
        )
    remedy = "List the networks that must see the addresses of pods in nonMasqueradeCidrs."
    if agents := _with_image(cluster, "ip-masq-agent"):
        yield (
            f"The exceptions of {names(agents)} do not hold for new pods. {remedy} "
            f"Add {joined(ranges)} to its own list."
        )
    elif old.no_masquerade:
        yield (
            f"{old.no_masquerade}, but new pods are masqueraded. {remedy} "
            f"These networks need a route to {joined(ranges)}."
        )
    if meshes := _with_image(cluster, _MESH_PLUGINS):
        yield (
            f"New pods keep the CNI plugins of {names(meshes)}. No test moves a service mesh, "
            "so look at its pods on the first node before you switch more."
        )
    if proxied := [pod for pod in cluster.pods if _exempts_only(pod, old.ranges, ranges)]:
        yield f"Add {joined(ranges)} to NO_PROXY of {names(proxied, SOME)}."
    port = int(str(old.values.get("port", Footprint().port)))
    yield (
        f"Open TCP {port} and UDP {port}-{port + 3} between the nodes. "
        f"No network that pods or nodes talk to may use {joined(ranges)}. "
        f"Add it wherever a firewall, a route or NO_PROXY of a host names {joined(old.ranges)}."
    )


def _notes(name: str, old: Settings) -> Iterator[str]:
    if old.encrypts:
        yield (
            f"{name} encrypts, so keep encryption on: "
            "packets from old to new pods take the new tunnel."
        )
    if not new_mtu(old):
        yield (
            "The MTU of old and new pods may differ. TCP adapts. "
            "The first UDP datagram that is too large gets an ICMP error, and later ones pass."
        )
    yield "On a tunnel device of the old network, the agents set a strict rp_filter to loose."
    yield "networkPolicy.podSource must not be mesh until the migration is finished."


def _with_image(cluster: Cluster, pattern: str) -> list[Object]:
    return [each for each in cluster.daemonsets if has_image(each, pattern)]


def _exempts_only(pod: Object, old: Sequence[Prefix], new: Sequence[Prefix]) -> bool:
    given = variables(pod)
    lists = [prefixes(given[name]) for name in ("NO_PROXY", "no_proxy") if name in given]
    return any(overlap(exempt, old) and subtract(new, exempt) for exempt in lists)
