"""The settings of the old network, from its DaemonSet. No I/O. No password is kept."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from weave_cli.console.failure import Unusable
from weave_cli.migration import k3s
from weave_cli.migration.nodes import addresses
from weave_cli.migration.objects import Cluster, containers, full_name, names, pod_spec
from weave_cli.migration.references import Lookup, flags, started
from weave_kubernetes.answers import Object
from weave_kubernetes.migration import old_network
from weave_kubernetes.survey import prefixes
from weave_model.prefix import Prefix

WEAVE_NET, K3S = "Weave Net", "k3s"
_WEAVE_RANGE, _WEAVE_MTU = "10.32.0.0/12", "1376"
_SETTINGS = {
    *("WEAVE_PASSWORD", "IPALLOC_RANGE", "WEAVE_MTU", "EXTRA_ARGS", "EXPECT_NPC"),
    *("NO_MASQ_LOCAL", "KUBE_PEERS", "envFrom"),
}
_CHOOSE_UNDERLAY = {"iface", "iface-regex", "iface-can-reach", "public-ip", "public-ipv6"}
_VXLAN_HEADERS = 50


@dataclass(frozen=True, slots=True)
class OldNetwork:
    """`mtu` and `port` are 0 if they are not set. `unread`: settings whose value is not known.

    `own_underlay` names the setting by which its packets take other addresses than InternalIPs.
    """

    kind: str
    name: str
    ranges: tuple[Prefix, ...]
    enforces_policies: bool
    encrypts: bool = False
    backend: str = ""
    port: int = 0
    mtu: int = 0
    own_underlay: str = ""
    masquerades: bool = True
    trusted_subnets: tuple[Prefix, ...] = ()
    masquerades_local: bool = False
    routes_without_tunnel: bool = False
    unread: tuple[str, ...] = ()


def find(cluster: Cluster) -> Object:
    """The DaemonSet of the old network. Raises Unusable."""
    found = cluster.old_daemonsets
    if not found:
        raise Unusable(
            "no DaemonSet has the image weave-kube or flannel, and no k3s runs its flannel. "
            "Other networks cannot be moved while they run. In a maintenance window, uninstall "
            "the old network, delete its file in /etc/cni/net.d of each node, install weave-net, "
            "and reboot each node. Or create a new cluster, and move the workloads"
        )
    if len(set(map(old_network, found))) > 1:
        raise Unusable(f"there are two old networks: {names(found)}. Delete the unused one")
    # Older manifests of flannel have one for each architecture.
    return max(found, key=lambda each: each.get("status", {}).get("desiredNumberScheduled", 0))


def read(
    daemonset: Object, lookup: Lookup, nodes: Sequence[Object], ranges: tuple[Prefix, ...]
) -> OldNetwork:
    """`ranges`, if any, replace those that were read. Raises Unusable."""
    reader = _weave_net if old_network(daemonset) == WEAVE_NET else _flannel
    found = reader(daemonset, lookup, nodes)
    if not ranges and not found.ranges:
        raise Unusable(f"cannot read the pod CIDR of {found.name}: give it with --from")
    return replace(found, ranges=ranges or found.ranges)


def of_k3s(nodes: Sequence[Object], ranges: tuple[Prefix, ...]) -> OldNetwork:
    """The flannel inside k3s. `k3s.untested` names the settings that this leaves out."""
    return OldNetwork(
        K3S,
        "",
        ranges or k3s.pod_cidrs(nodes),
        enforces_policies=True,
        own_underlay=_flannel_underlay({}, nodes),
    )


def _weave_net(daemonset: Object, lookup: Lookup, nodes: Sequence[Object]) -> OldNetwork:
    router = started(_agent(daemonset), lookup)
    given = {name: value for name, value in router.variables.items() if value}
    # Its start script puts the options from variables between these two.
    last = flags(router.words)
    options = flags(given.get("EXTRA_ARGS", "")) | last
    default_range = "" if "IPALLOC_RANGE" in router.unread else _WEAVE_RANGE
    mtu = last.get("mtu") or given.get("WEAVE_MTU") or options.get("mtu", _WEAVE_MTU)
    has_fastdp = "WEAVE_NO_FASTDP" not in given and not _is_true(options.get("no-fastdp"))
    password = options.get("password") or given.get("WEAVE_PASSWORD")
    peers = prefixes([each.partition(":")[0] for each in given.get("KUBE_PEERS", "").split()])
    internal = {each for node in nodes for each in addresses(node, "InternalIP")}
    return OldNetwork(
        WEAVE_NET,
        full_name(daemonset),
        prefixes(last.get("ipalloc-range") or given.get("IPALLOC_RANGE", default_range)),
        encrypts=bool(password) or "WEAVE_PASSWORD" in router.unread,
        enforces_policies=given.get("EXPECT_NPC") != "0" and _has_image(daemonset, "weave-npc"),
        # Without fastdp its router splits packets, so its MTU says nothing about the underlay.
        mtu=int(mtu) if mtu.isdecimal() and has_fastdp else 0,
        own_underlay="KUBE_PEERS" if peers and internal.isdisjoint(peers) else "",
        trusted_subnets=prefixes(options.get("trusted-subnets")),
        masquerades_local=given.get("NO_MASQ_LOCAL") == "0",
        unread=tuple(sorted(router.unread & _SETTINGS)),
    )


def _flannel(daemonset: Object, lookup: Lookup, nodes: Sequence[Object]) -> OldNetwork:
    agent = started(_agent(daemonset), lookup)
    options = {
        name.removeprefix("FLANNELD_").lower().replace("_", "-"): value
        for name, value in agent.variables.items()
        if name.startswith("FLANNELD_")
    } | flags(agent.words)
    file = options.get("net-config-path", "net-conf.json").rpartition("/")[2]
    volumes = pod_spec(daemonset).get("volumes", ())
    mounted = [each["configMap"]["name"] for each in volumes if "configMap" in each]
    maps = [each for name in mounted for each in lookup("configmaps", name) or ()]
    texts = [each.get("data", {}).get(file) for each in maps]
    try:
        # Go reads the keys in any case.
        settings = json.loads(next(filter(None, texts), "{}").lower())
        backend = settings.get("backend", {"type": "udp"} if settings else {})
        kind = str(backend.get("type") or min(_annotations(nodes, "backend-type"), default=""))
        port, mtu = int(backend.get("port", 0)), int(backend.get("mtu", 0))
    except (ValueError, TypeError, AttributeError) as error:
        raise Unusable(f"cannot read {file} of {full_name(daemonset)}: {error}") from error
    ranges = [
        settings.get("enableipv4", True) and settings.get("network"),
        settings.get("enableipv6") and settings.get("ipv6network"),
    ]
    unread = [name for name in agent.unread if re.match("FLANNELD_|envFrom", name)]
    return OldNetwork(
        "flannel",
        full_name(daemonset),
        prefixes(ranges),
        backend=kind,
        port=port if kind == "vxlan" else 0,
        mtu=max(mtu - _VXLAN_HEADERS, 0),
        own_underlay=_flannel_underlay(options, nodes),
        masquerades=_is_true(options.get("ip-masq")),
        enforces_policies=_has_image(daemonset, "kube-network-policies"),
        routes_without_tunnel=bool(backend.get("directrouting")) or kind == "host-gw",
        unread=tuple(sorted(unread if settings else [*unread, file])),
    )


def _flannel_underlay(options: dict[str, str], nodes: Sequence[Object]) -> str:
    """Each agent publishes the address that it chose. Without that, only the options tell."""
    chosen = [f"--{name}={options[name]}" for name in sorted(_CHOOSE_UNDERLAY) if options.get(name)]
    published = prefixes(_annotations(nodes, "public-ip") + _annotations(nodes, "public-ipv6"))
    if not published:
        return " ".join(chosen)
    internal = {each for node in nodes for each in addresses(node, "InternalIP")}
    families = {each.family for each in internal}
    others = [each for each in published if each not in internal and each.family in families]
    return " ".join(chosen or [f"the address {others[0]}"]) if others else ""


def _annotations(nodes: Sequence[Object], name: str) -> list[str]:
    key = f"flannel.alpha.coreos.com/{name}"
    return [value for node in nodes if (value := node["metadata"].get("annotations", {}).get(key))]


def _agent(daemonset: Object) -> Object:
    def is_agent(container: Object) -> bool:
        return bool(old_network({"spec": {"template": {"spec": {"containers": [container]}}}}))

    return next(filter(is_agent, containers(daemonset)))


def _is_true(value: str | None) -> bool:
    return value is not None and value.lower() not in ("", "0", "f", "false")


def _has_image(daemonset: Object, name: str) -> bool:
    return any(name in each["image"] for each in containers(daemonset))
