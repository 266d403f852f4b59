"""Rules in `inet weave` that limit how much one pod can use of tables shared by the whole node.

- **Reassembly.** The kernel reassembles fragments before it tracks a packet. Incomplete packets of
  one sender could fill all memory for this, and then no large datagram of the node would pass. So
  each sender has a limit. Beyond it, fragments between pods are not tracked and pass as they are.
  That is enough unless a rule translates them or checks their ports. Other fragments are dropped.
- **Neighbours.** A pod that sends to many addresses of the host's own networks creates an entry for
  each. So a pod may try only a few new next hops per second, and all pods together some more. A pod
  with few next hops does not depend on the others. The rules check each packet, not only the first
  of a connection: a pod could open connections slowly and then use them all at once.
- **Tracked connections.** Pods that had too many may open no new ones for some time, see `shares`.

Elements of these sets expire. The router never reads them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from weave_model.prefix import Family, Prefix, format_address
from weave_router.core import naming
from weave_router.core.rules import multicast, old_network
from weave_router.core.rules.chain import Chain, drop, when
from weave_router.core.rules.expressions import HEADER, ICMPV6
from weave_router.core.rules.options import RulesetOptions
from weave_router.core.rules.wireguard import Encryption

# Per second, and as a burst: 1.4 MB of large datagrams. `switches` provides memory for all of them.
FRAGMENTS = (1000, 2000)
ALL_FRAGMENTS = (3000, 3000)
# The kernel keeps 1,024 entries by default. When they are too many, it removes those that are older
# than 5 s.
NEXT_HOPS = (10, 50)
# Of each pod without the others, and of all pods beyond that.
OWN_NEXT_HOPS = (1, 4)
SHARED_NEXT_HOPS = (40, 150)
# How long a next hop stays known. Use does not prolong this. So in 5 s one pod uses at most 150
# entries, and all pods together 550 and 14 for each pod.
NEXT_HOP_S = 5

# How long a pod that had too many connections can open no new one.
HELD_BACK_S = 10

_TYPE = {Family.IPV4: "ipv4_addr", Family.IPV6: "ipv6_addr"}
SETS: Mapping[str, str] = {
    **{
        f"fragmenters{f}": f"type {_TYPE[f]}; size 4096; flags dynamic, timeout; timeout 10s"
        for f in Family
    },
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
}
# Counters of dropped packets, by reason.
COUNTERS = ("spoofed", "fragments", "neighbours", "connections", "joins", "broadcasts")


def chains(options: RulesetOptions) -> list[Chain]:
    """One chain for each limit, and those behind it."""
    return [
        Chain("too_many_fragments", _too_many_fragments()),
        Chain("fragments", _fragments(options)),
        Chain("strays", _strays()),
        Chain("neighbours", _neighbours(options.encryption)),
        Chain("leaving", _leaving(options)),
    ]


def hold_back(addresses: Iterable[Prefix]) -> str:
    """Commands that stop these addresses from opening connections for some time."""
    commands = []
    for address in addresses:
        element = (
            f"held_back{address.family} {{ {format_address(address.family, address.address)} }}"
        )
        # Only a new element has the full timeout. The first `add` lets the deletion succeed.
        commands += [f"{verb} element inet weave {element}" for verb in ("add", "delete", "add")]
    return "\n".join(commands) + "\n" if commands else ""


def at_the_beginning() -> list[str]:
    """Rules for the first packet of a connection on its way in."""
    purpose = "the pod had too many connections, and may open no new ones for some seconds"
    return [
        drop(f"{HEADER[f]} saddr @held_back{f} counter name connections", purpose) for f in Family
    ]


def where_pods_leave() -> list[str]:
    """Rules for each forwarded packet. They find packets that leave the overlay from a pod."""
    # For packets to pods, the first comparison decides.
    outside = f"oifgroup != {naming.POD_GROUP} oifgroup != {naming.TUNNEL_GROUP}"
    return [f"{outside} iifgroup {naming.POD_GROUP} goto leaving"]


def _fragments(options: RulesetOptions) -> list[str]:
    return [
        *when(options.multicast, multicast.fragments()),
        # A whole IPv6 packet with other headers.
        "meta nfproto ipv6 exthdr frag missing accept",
        *(
            f"update @fragmenters{f} {{ {HEADER[f]} saddr {_over(FRAGMENTS)} }} "
            "goto too_many_fragments"
            for f in Family
        ),
        f"{_over(ALL_FRAGMENTS)} goto too_many_fragments",
    ]


def _too_many_fragments() -> list[str]:
    purpose = "too many fragments arrive"
    return [
        # The node would reassemble them anyway.
        drop("fib daddr type local counter name fragments", purpose),
        *(f"{HEADER[f]} daddr @universe{f} notrack accept" for f in Family),
        drop("counter name fragments", purpose),
    ]


def _leaving(options: RulesetOptions) -> list[str]:
    return [
        *old_network.leaving(options.old),
        # The next hop has answered.
        "ct status seen-reply accept",
        "ct state invalid,untracked jump strays",
        "goto neighbours",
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


def _neighbours(encryption: Encryption) -> list[str]:
    hops = {f: f"rt {HEADER[f]} nexthop" for f in Family}
    shared, count = _over(SHARED_NEXT_HOPS), "counter name neighbours"
    return [
        # Their routes have no gateway, so each remote pod would count as a next hop.
        *when(encryption.is_process, *(f'oifname "{name}" accept' for name in encryption.devices)),
        *(f"{hops[f]} @next_hops{f} accept" for f in Family),
        *(f"{hops[f]} @peers{f} accept" for f in Family),
        drop(
            f"update @explorers {{ iifname {_over(NEXT_HOPS)} }} {count}",
            "the pod tries too many new next hops",
        ),
        drop(
            f"update @modest {{ iifname {_over(OWN_NEXT_HOPS)} }} {shared} {count}",
            "the pods of the node together try too many new next hops",
        ),
        *(f"update @next_hops{f} {{ {hops[f]} }}" for f in Family),
    ]


def _over(limit: tuple[int, int]) -> str:
    rate, burst = limit
    return f"limit rate over {rate}/second burst {burst} packets"
