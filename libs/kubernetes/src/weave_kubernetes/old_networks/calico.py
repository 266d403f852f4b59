"""Calico carries packets between nodes with VXLAN or IPIP, and gives addresses from an IPPool.

By default it takes the address of the node's newest device for its tunnel, also while it runs. That
would be our overlay address. So a move first pins its address detection.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import replace

from weave_kubernetes.objects import annotated, joined, names
from weave_kubernetes.old_networks import felix
from weave_kubernetes.old_networks.form import (
    SOME,
    VXLAN_PORTS,
    Finding,
    Level,
    OldNetwork,
    Settings,
    Sight,
)
from weave_kubernetes.old_networks.references import is_true
from weave_model.prefix import overlap
lazy from weave_kubernetes.survey import prefixes

_POOLS, _PEERS = f"ippools.{felix.GROUP}", f"bgppeers.{felix.GROUP}"
_ADDRESS = "projectcalico.org/IPv4Address"
_METHOD = "IP_AUTODETECTION_METHOD"
_FIRST, _SKIP, _INTERNAL = "first-found", "skip-interface", "kubernetes-internal-ip"
# Patterns for our devices that have the overlay address, and some of their names.
_OUR_DEVICES, _OUR_NAMES = "^weave,^vxlan6?-[0-9]", ("weave", "weave-wg", "vxlan-6784")
# The modes of a pool for VXLAN and for IPIP.
_TESTED = (("Always", "Never"), ("CrossSubnet", "Never"), ("Never", "Always"))
# So much more room than IPIP does VXLAN need.
_MORE_HEADERS = 30
_RTPROT_BIRD, _RTPROT_FELIX = 12, 80


def _read(sight: Sight) -> Settings:
    pools, modes = [each["spec"] for each in sight.objects[_POOLS]], _modes(sight)
    others = sight.beside_internal(prefixes([a.partition("/")[0] for a in _addresses(sight)]))
    is_bare = not all(each.get("natOutgoing") for each in pools)
    return Settings(
        ranges=prefixes([each["cidr"] for each in pools]),
        enforces_policies=True,
        enforces_cluster_policies=felix.enforces_cluster_policies(sight),
        mtu=_mtu(sight, is_ipip=any(ipip != "Never" for _, ipip in modes)),
        own_underlay=f"the address {others[0]}" if others else "",
        no_masquerade="Calico's IPPool has no natOutgoing" if is_bare else "",
        routes_without_tunnel=any("CrossSubnet" in each for each in modes),
    )


def _check(sight: Sight) -> Iterator[Finding]:
    if reason := felix.why_unreadable(sight):
        yield Finding(Level.STOP, reason)
        return
    for text in (*_untested(sight), *felix.obstacles(sight)):
        yield Finding(Level.STOP, text)
    yield from felix.pins(sight) if _is_pinned(sight) else _pin_address(sight)


def _untested(sight: Sight) -> Iterator[str]:
    pools, otherwise = sight.objects[_POOLS], felix.REPLACE
    given = felix.variables(sight).variables
    if found := sight.objects[_PEERS]:
        yield (
            f"Calico has the BGP peers {names(found, SOME)}, and weave-net announces no routes. "
            "Reach pods and Services without these routes, and delete the peers."
        )
    if not pools or given.get("CALICO_NETWORKING_BACKEND") == "none":
        yield f"Calico only enforces policies here. {felix.UNTESTED}."
    elif is_true(given.get("USE_POD_CIDR")):
        yield f"Calico takes addresses from host-local instead of its IPPool. {felix.UNTESTED}."
    elif any(":" in each["spec"]["cidr"] for each in pools):
        yield f"Calico has an IPPool for IPv6. {felix.UNTESTED}."
    elif len(pools) > 1:
        yield (
            f"Calico has several IPPools: {names(pools, SOME)}. "
            f"Move all pods to one and delete the others, {otherwise}."
        )
    elif (modes := _modes(sight)[0]) not in _TESTED:
        yield (
            f"Calico's IPPool has vxlanMode {modes[0]} and ipipMode {modes[1]}. Set one of them "
            f"to Always and the other to Never, {otherwise}."
        )
    if ports := set(felix.values(sight, "vxlanPort", "4789")) - set(map(str, VXLAN_PORTS)):
        yield (
            f"Calico's VXLAN has the port {min(ports)}. Through it, a new pod could send from any "
            "address, because weave-net guards only 8472 and 4789. Give Calico one of these."
        )


def _modes(sight: Sight) -> list[tuple[str, str]]:
    specs = (each["spec"] for each in sight.objects[_POOLS])
    return [(each.get("vxlanMode") or "Never", each.get("ipipMode") or "Never") for each in specs]


def _mtu(sight: Sight, *, is_ipip: bool) -> int:
    # The setting for IPIP has one name as a variable, and another in a FelixConfiguration.
    settings = ("ipinipMTU", "ipipMTU") if is_ipip else ("vxlanMTU",)
    given = [int(v) for name in settings for v in felix.values(sight, name) if v.isdecimal()]
    return max(min(filter(None, given), default=0) - _MORE_HEADERS * is_ipip, 0)


def _addresses(sight: Sight) -> list[str]:
    """Those of the tunnel's ends, each with the length of its network."""
    return annotated(sight.nodes, _ADDRESS)


def _method(sight: Sight) -> tuple[str, str]:
    """How Calico detects its address, and the argument of that."""
    given = felix.variables(felix.as_agent(sight)).variables
    method, _, argument = given.get(_METHOD, "").partition("=")
    return method or _FIRST, argument


def _is_pinned(sight: Sight) -> bool:
    method, argument = _method(sight)
    if method == "cidr":
        return not overlap(prefixes(argument), sight.new_ranges)
    if method not in ("interface", _SKIP):
        return method in (_INTERNAL, "can-reach")
    try:
        pattern = re.compile("|".join(map(str.strip, argument.split(","))))
    except re.PatternError:
        return False
    return all(bool(pattern.search(name)) == (method == _SKIP) for name in _OUR_NAMES)


def _pin_address(sight: Sight) -> Iterator[Finding]:
    """Each node keeps the address that it has now."""
    method, argument = _method(sight)
    value: dict[str, object]
    if not _read(sight).own_underlay:
        method, value = _INTERNAL, {"kubernetes": "NodeInternalIP"}
    elif method in (_FIRST, _SKIP):
        # Unlike a list of today's networks, this also fits the nodes that join later.
        skipped = ",".join(filter(None, [argument, _OUR_DEVICES]))
        method, value = f"{_SKIP}={skipped}", {"skipInterface": skipped}
    else:
        networks = prefixes(_addresses(sight))
        method, value = f"cidr={joined(networks)}", {"cidrs": list(map(str, networks))}
    path = "/spec/calicoNetwork/nodeAddressAutodetectionV4"
    patch = json.dumps([{"op": "add", "path": path, "value": value}], separators=(",", ":"))
    return felix.pins(
        sight,
        ["Calico would take an address of weave-net for its tunnel, which cuts all nodes off"],
        {_METHOD: method},
        f"kubectl patch installations.operator.tigera.io default --type=json -p '{patch}'",
    )


NETWORK = OldNetwork(
    name="Calico",
    is_agent=lambda item: bool(felix.container(item)),
    plugin="calico",
    read=_read,
    check=_check,
    resources=(_POOLS, _PEERS, *felix.RESOURCES),
    removal=felix.REMOVAL,
    down_reason=felix.DOWN_REASON,
    remains=replace(
        felix.REMAINS,
        devices=(r"vxlan(-v6)?\.calico",),
        kernel_devices=("tunl0",),
        route_protocols=(_RTPROT_BIRD, _RTPROT_FELIX),
    ),
)
