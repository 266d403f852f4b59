"""Rules in `inet weave` that limit how much one pod can use of tables shared by the whole node.

- **Reassembly.** See `fragments`.
- **Neighbours.** A pod that sends to many addresses of the host's own networks creates an entry for
  each. While there is room, any pod may use it. Beyond that, a pod may try only a few new next hops
  per second, and all pods together some more. A pod with few next hops does not depend on the
  others. The rules check each packet, not only the first of a connection: a pod could open
  connections slowly and then use them all at once.
- **Tracked connections.** Pods that had too many may open no new ones for some time, see `shares`.

Elements of these sets expire.
"""

from __future__ import annotations

from collections.abc import Mapping

from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain, drop, when
from weave_router.core.rules.expressions import HEADER, ICMPV6, TO_OUTSIDE, over
from weave_router.core.rules.options import Addition, RulesetOptions
from weave_router.core.rules.ruleset import COUNTERS as GUARD_COUNTERS
from weave_router.core.settings import Settings
from weave_router.features.limits.core import fragments

# Per second, and as a burst, with the default of `neighbour_limit`: while there is room.
# The kernel keeps 1,024 entries by default. When they are too many, it removes those that are older
# than 5 s.
FREE_NEXT_HOPS = (40, 250)
# Beyond that: of each pod, of each pod without the others, and of all pods beyond that.
NEXT_HOPS = (10, 50)
OWN_NEXT_HOPS = (1, 4)
SHARED_NEXT_HOPS = (20, 75)
# How long a next hop stays known. Use does not prolong this. So in 5 s one pod uses at most 800
# entries, and all pods together 925 and 14 for each pod.
NEXT_HOP_S = 5
# The set of links whose pods have lost packets to these limits.
LIMITED = "next_hops_limited"
# The stems of the same sets for pods of other nodes, on an egress gateway. They hold addresses.
GUESTS = "egress_limited"
GUEST_METERS = ("egress_explorers", "egress_modest")

# How long a pod that had too many connections can open no new one.
HELD_BACK_S = 10
HELD_BACK = "held_back"

_TYPE = {Family.IPV4: "ipv4_addr", Family.IPV6: "ipv6_addr"}
SETS: Mapping[str, str] = {
    **fragments.SETS,
    **{
        f"next_hops{f}": f"type {_TYPE[f]}; size 4096; flags dynamic, timeout; "
        f"timeout {NEXT_HOP_S}s"
        for f in Family
    },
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


def addition(options: RulesetOptions) -> Addition:
    """One chain for each limit, and those behind it."""
    return Addition(
        "limits",
        {
            Anchor.NEW_FROM_LAST: _held_back(),
            Anchor.GUARD_FWD_LEAVING: [f"{TO_OUTSIDE} iifgroup {naming.POD_GROUP} goto leaving"],
        },
        [
            *fragments.chains(options),
            Chain("strays", _strays()),
            Chain("neighbours", _neighbours(options)),
            Chain("few_neighbours", _few_neighbours(options)),
            Chain("leaving", _leaving(options)),
        ],
        SETS,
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
        *when(options.settings.neighbour_limit, "goto neighbours"),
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


def _neighbours(options: RulesetOptions) -> list[str]:
    encryption, settings = options.encryption, options.settings
    hops = {f: f"rt {HEADER[f]} nexthop" for f in Family}
    return [
        # Their routes have no gateway, so each remote pod would count as a next hop.
        *when(encryption.is_process, *(f'oifname "{name}" accept' for name in encryption.devices)),
        *(f"{hops[f]} @next_hops{f} accept" for f in Family),
        *(f"{hops[f]} @peers{f} accept" for f in Family),
        f"{_beyond(FREE_NEXT_HOPS, settings)} jump few_neighbours",
        *(f"update @next_hops{f} {{ {hops[f]} }}" for f in Family),
    ]


def _few_neighbours(options: RulesetOptions) -> list[str]:
    of_links = of_one_pod(options.settings, "iifname", "explorers", "modest", LIMITED)
    return [Anchor.FEW_NEIGHBOURS_FIRST, *of_links]


def of_one_pod(settings: Settings, pod: str, explorers: str, modest: str, hit: str) -> list[str]:
    """The rules beyond the free next hops. `pod` is the key of the three sets."""
    count = f"update @{hit} {{ {pod} }} counter name neighbours"
    own, shared = over(*OWN_NEXT_HOPS), _beyond(SHARED_NEXT_HOPS, settings)
    return [
        drop(
            f"update @{explorers} {{ {pod} {_beyond(NEXT_HOPS, settings)} }} {count}",
            "the pod tries too many new next hops",
        ),
        drop(
            f"update @{modest} {{ {pod} {own} }} {shared} {count}",
            "the pods of the node together try too many new next hops",
        ),
    ]


def _beyond(default: tuple[int, int], settings: Settings) -> str:
    scaled = (each * settings.neighbour_limit // Settings.neighbour_limit for each in default)
    return over(*(max(1, each) for each in scaled))
