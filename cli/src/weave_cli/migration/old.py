"""The settings of the old network, from its DaemonSet. No I/O. No password is kept."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from weave_cli.failure import Unusable
from weave_cli.migration.objects import Cluster, containers, full_name, names, pod_spec, variables
from weave_kubernetes.answers import Object
from weave_kubernetes.migration import old_network
from weave_kubernetes.survey import prefixes
from weave_model.prefix import Prefix

WEAVE_NET = "Weave Net"
_WEAVE_RANGE, _WEAVE_MTU = "10.32.0.0/12", "1376"
_SETTINGS = ("IPALLOC_RANGE", "WEAVE_MTU", "EXTRA_ARGS", "EXPECT_NPC", "NO_MASQ_LOCAL")


@dataclass(frozen=True, slots=True)
class OldNetwork:
    """`mtu` is 0 if it is not known. `unread`: settings that stand in other objects."""

    kind: str
    name: str
    ranges: tuple[Prefix, ...]
    enforces_policies: bool
    encrypts: bool = False
    backend: str = ""
    mtu: int = 0
    trusted_subnets: tuple[Prefix, ...] = ()
    masquerades_local: bool = False
    routes_without_tunnel: bool = False
    unread: tuple[str, ...] = ()


def find(cluster: Cluster) -> Object:
    """The DaemonSet of the old network. Raises Unusable."""
    found = cluster.old_daemonsets
    if not found:
        raise Unusable(
            "no DaemonSet has the image weave-kube or flannel. "
            "Other networks, and the flannel inside of k3s, cannot be moved while they run"
        )
    if len(set(map(old_network, found))) > 1:
        raise Unusable(f"there are two old networks: {names(found)}. Delete the unused one")
    # Older manifests of flannel have one for each architecture.
    return max(found, key=lambda each: each.get("status", {}).get("desiredNumberScheduled", 0))


def configmap_names(daemonset: Object) -> list[str]:
    """The ConfigMaps that its pods mount."""
    volumes = pod_spec(daemonset).get("volumes", ())
    return [each["configMap"]["name"] for each in volumes if "configMap" in each]


def read(daemonset: Object, configmaps: Sequence[Object], ranges: tuple[Prefix, ...]) -> OldNetwork:
    """`ranges`, if any, replace those that were read. Raises Unusable."""
    is_weave = old_network(daemonset) == WEAVE_NET
    found = _weave_net(daemonset) if is_weave else _flannel(daemonset, configmaps)
    if not ranges and not found.ranges:
        raise Unusable(f"cannot read the pod CIDR of {found.name}: give it with --from")
    return replace(found, ranges=ranges or found.ranges)


def _weave_net(daemonset: Object) -> OldNetwork:
    given = variables(daemonset)
    parts = containers(daemonset)
    entries = [each for part in parts for each in part.get("env", ())]
    referenced = {each["name"] for each in entries if "valueFrom" in each}
    words = [each.get("value", "") for each in entries if each["name"] == "EXTRA_ARGS"]
    words += [word for part in parts for key in ("command", "args") for word in part.get(key, ())]
    flags = dict(re.findall(r"--([a-z-]+)[= ](?!--)(\S+)", " ".join(words)))
    unread = [name for name in _SETTINGS if name in referenced]
    if any(part.get("envFrom") for part in parts):
        unread.append("envFrom")
    default_range = "" if "IPALLOC_RANGE" in referenced else _WEAVE_RANGE
    mtu = given.get("WEAVE_MTU") or flags.get("mtu", _WEAVE_MTU)
    return OldNetwork(
        WEAVE_NET,
        full_name(daemonset),
        prefixes(given.get("IPALLOC_RANGE", default_range)),
        encrypts="WEAVE_PASSWORD" in {*given, *referenced} or "password" in flags,
        enforces_policies=given.get("EXPECT_NPC") != "0" and _has_image(daemonset, "weave-npc"),
        # Without fastdp its router splits packets, so its MTU says nothing about the underlay.
        mtu=int(mtu) if mtu.isdecimal() and "WEAVE_NO_FASTDP" not in given else 0,
        trusted_subnets=prefixes(flags.get("trusted-subnets")),
        masquerades_local=given.get("NO_MASQ_LOCAL") == "0",
        unread=tuple(unread),
    )


def _flannel(daemonset: Object, configmaps: Sequence[Object]) -> OldNetwork:
    texts = [each.get("data", {}).get("net-conf.json") for each in configmaps]
    try:
        # Go reads the keys in any case.
        settings = json.loads(next(filter(None, texts), "{}").lower())
        backend = settings.get("backend", {}).get("type")
        is_direct = bool(settings.get("backend", {}).get("directrouting"))
    except (ValueError, AttributeError) as error:
        raise Unusable(f"cannot read net-conf.json of {full_name(daemonset)}: {error}") from error
    ranges = [
        settings.get("enableipv4", True) and settings.get("network"),
        settings.get("enableipv6") and settings.get("ipv6network"),
    ]
    return OldNetwork(
        "flannel",
        full_name(daemonset),
        prefixes(ranges),
        backend=str(backend or ""),
        enforces_policies=_has_image(daemonset, "kube-network-policies"),
        routes_without_tunnel=is_direct or backend == "host-gw",
        unread=() if settings else ("net-conf.json",),
    )


def _has_image(daemonset: Object, name: str) -> bool:
    return any(name in each["image"] for each in containers(daemonset))
