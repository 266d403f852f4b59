"""Rules in `inet weave` that limit how much one pod can use of tables shared by the whole node.

- **Reassembly.** See `fragments`.
- **Neighbours.** A pod that sends to many addresses of the host's own networks creates an entry for
  each. A set of limited size has the next hops whose entries the kernel cannot give up yet. While
  it has room, any pod may use that. Then a pod may try only a few new next hops per second, and all
  pods together some more. A pod with few next hops does not depend on the others. The rules check
  each packet, not only the first of a connection: a pod could open connections slowly and then use
  them all at once.
- **Tracked connections.** Pods that had too many may open no new ones for some time, see `shares`.

Elements of these sets expire.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain, drop, when
from weave_router.core.rules.expressions import HEADER, ICMPV6, TO_OUTSIDE, over
from weave_router.core.rules.options import Addition, RulesetOptions
from weave_router.core.rules.ruleset import COUNTERS as GUARD_COUNTERS
from weave_router.features.limits.core import fragments

# The default size of the kernel's table. It keeps an entry for as long as it looks for the host.
USUAL_NEIGHBOURS, _SEARCH_S = 1024, 3
# The part of it that pods use freely.
_FREE = 5 / 8
# Beyond that, per second and as a burst: of each pod, of each pod without the others, and of all
# pods beyond that.
NEXT_HOPS = (10, 50)
OWN_NEXT_HOPS = (1, 4)
SHARED_NEXT_HOPS = (20, 75)
# How long a next hop stays known. Beyond the free part, use does not prolong this. So one pod uses
# at most 150 further entries, and all pods together 275 and 14 for each pod.
NEXT_HOP_S = 5
# The set of links whose pods have lost packets to these limits.
LIMITED = "next_hops_limited"
# The stems of the same sets for pods of other nodes, on an egress gateway. They hold addresses.
GUESTS = "egress_limited"
GUEST_METERS = ("egress_explorers", "egress_modest")

# How long a pod that had too many connections can open no new one.
HELD_BACK_S = 10
HELD_BACK = "held_back"

# linux/if_arp.h
_ETHERNET, _INFINIBAND = 1, 32
_TYPE = {Family.IPV4: "ipv4_addr", Family.IPV6: "ipv6_addr"}


def _next_hops(family: Family, size: int, seconds: int) -> str:
    return f"type {_TYPE[family]}; size {size}; flags dynamic, timeout; timeout {seconds}s"


SETS: Mapping[str, str] = {
    **fragments.SETS,
    **{f"next_hops{f}": _next_hops(f, 4096, NEXT_HOP_S) for f in Family},
    **{
        f"held_back{f}": f"type {_TYPE[f]}; size 4096; flags timeout; timeout {HELD_BACK_S}s"
        for f in Family
    },
    **dict.fromkeys(
        ("explorers", "modest"), "type ifname; size 4096; flags dynamic, timeout; timeout 1m"
    ),
    LIMITED: "type ifname; size 4096; flags dynamic, timeout; timeout 5s",
}
# Counters of dropped packets, by reason.
COUNTERS = (*GUARD_COUNTERS, "fragments", "neighbours", "connections", "joins", "broadcasts")


@dataclass(frozen=True, slots=True)
class Rules:
    """The `FeatureRules` for a kernel with neighbour tables of these sizes, one for each family."""

    neighbours: tuple[int, ...] = (USUAL_NEIGHBOURS, USUAL_NEIGHBOURS)
    # The router listens to `fragments.LOG_GROUP`.
    has_alarm: bool = False

    def __call__(self, options: RulesetOptions) -> Addition:
        """One chain for each limit, and those behind it."""
        chosen = options.settings.neighbour_limit
        sizes = {f: chosen or int(n * _FREE) for f, n in zip(Family, self.neighbours, strict=True)}
        # The kernel cannot change the size of a set.
        free = {f: f"free_hops{f}_{size}" for f, size in sizes.items()}
        return Addition(
            "limits",
            {
                Anchor.NEW_FROM_LAST: _held_back(),
                Anchor.GUARD_FWD_LEAVING: [
                    f"{TO_OUTSIDE} iifgroup {naming.POD_GROUP} goto leaving"
                ],
            },
            [
                *fragments.chains(options, has_alarm=self.has_alarm),
                Chain("strays", _strays()),
                Chain("neighbours", _neighbours(free)),
                Chain("few_neighbours", _few_neighbours()),
                Chain("leaving", _leaving(options)),
            ],
            {**SETS, **{free[f]: _next_hops(f, sizes[f], _SEARCH_S) for f in Family}},
            [f"counter {name} {{ }}" for name in COUNTERS if name not in GUARD_COUNTERS],
        )


def _held_back() -> list[str]:
    """Rules for the first packet of a connection on its way in."""
    purpose = "the pod had too many connections, and may open no new ones for some seconds"
    return [
        drop(f"{HEADER[f]} saddr @held_back{f} counter name connections", purpose) for f in Family
    ]


def _leaving(options: RulesetOptions) -> list[str]:
    return [
        Anchor.LEAVING_FIRST,
        # The next hop has answered.
        "ct status seen-reply accept",
        "ct state invalid,untracked jump strays",
        *when(options.settings.neighbour_limit != 0, "goto neighbours"),
    ]


def _strays() -> list[str]:
    """Packets without a connection. The kernel does not masquerade them, so they would leave with
    the address of the pod."""
    outside = {f: f"{HEADER[f]} daddr != @universe{f}" for f in Family}
    purpose = "a packet without a connection would leave with the address of the pod"
    return [
        *(drop(f"ct state invalid {outside[f]}", purpose) for f in Family),
        # The kernel never tracks neighbour discovery and multicast listener reports. Other packets
        # are untracked because of a rule of the host.
        drop(f"ct state untracked meta l4proto {ICMPV6} {outside[Family.IPV6]}", purpose),
    ]


def _neighbours(free: Mapping[Family, str]) -> list[str]:
    hops = {f: f"rt {HEADER[f]} nexthop" for f in Family}
    return [
        # Other devices, such as those of a VPN or PPPoE, resolve no neighbours.
        f"meta oiftype != {{ {_ETHERNET}, {_INFINIBAND} }} accept",
        *(f"{hops[f]} @next_hops{f} accept" for f in Family),
        *(f"{hops[f]} @peers{f} accept" for f in Family),
        # The rule ends before its verdict if the set is full.
        *(f"update @{free[f]} {{ {hops[f]} }} accept" for f in Family),
        "jump few_neighbours",
        *(f"update @next_hops{f} {{ {hops[f]} }}" for f in Family),
    ]


def _few_neighbours() -> list[str]:
    return [Anchor.FEW_NEIGHBOURS_FIRST, *of_one_pod("iifname", "explorers", "modest", LIMITED)]


def of_one_pod(pod: str, explorers: str, modest: str, hit: str) -> list[str]:
    """The rules beyond the free next hops. `pod` is the key of the three sets."""
    count = f"update @{hit} {{ {pod} }} counter name neighbours"
    own, shared = over(*OWN_NEXT_HOPS), over(*SHARED_NEXT_HOPS)
    return [
        drop(
            f"update @{explorers} {{ {pod} {over(*NEXT_HOPS)} }} {count}",
            "the pod tries too many new next hops",
        ),
        drop(
            f"update @{modest} {{ {pod} {own} }} {shared} {count}",
            "the pods of the node together try too many new next hops",
        ),
    ]
