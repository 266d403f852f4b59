"""The part of `inet weave` for multicast: it guards, limits and marks packets to groups.

The tables of `groups` copy only marked packets. So they copy nothing without these rules.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.rules import subnets, users
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain, drop, when
from weave_router.core.rules.expressions import HEADER, TO_GROUP, over
from weave_router.core.rules.options import Addition, RulesetOptions
from weave_router.core.settings import Settings

DEVICE = naming.GROUPS_DEVICE
PORT = FOOTPRINT.udp_ports.stop
# Each is a tracked connection for each peer, so a pod must not choose among many.
SOURCE_PORTS = range(61000, 61008)
LOG_GROUP = 88
# The bit of `ruleset.MARK`. That is only for forwarded packets, and these are never forwarded.
MARK = "meta mark set meta mark or 0x00100000"
IS_MARKED = "meta mark and 0x00100000 != 0"
# 240.0.0.0/4 may be a pod CIDR.
_GROUPS = {**TO_GROUP, Family.IPV4: "ip daddr { 224.0.0.0/4, 255.255.255.255 }"}
_TO_ALL = "ip daddr { 224.0.0.1, 255.255.255.255 }"

# Prefixes in the log: a pod has joined or left, has sent a broadcast, or is past a limit.
REPORT, BROADCAST, JOINS, BROADCASTS = "report", "broadcast", "joins", "broadcasts"
METERS = JOINS, BROADCASTS
# The burst of each is its rate for so many seconds. Linux sends two reports for a join or a leave.
_BURST_S = {JOINS: 20, BROADCASTS: 5}
SETS = {
    f"{limit}{end}": "type ifname; size 4096; flags dynamic, timeout; timeout 1m"
    for limit in METERS
    for end in ("", "_logged")
}


def addition(options: RulesetOptions) -> Addition:
    """All rules, for a node that carries multicast."""
    is_hidden = not options.exposed
    rules = {
        # Copies from other nodes.
        Anchor.GUARD_OTHER_DEVICES: [f'iifname "{DEVICE}" goto from_groups'],
        # Packets to a group return from there, for the test of their source.
        Anchor.FROM_POD_FIRST: [f"{TO_GROUP[f]} jump to_group" for f in Family],
        # A full packet becomes two fragments between the nodes.
        Anchor.FRAGMENTS_BEFORE_LIMITS: [f"iifgroup != {naming.POD_GROUP} {IS_MARKED} accept"],
        Anchor.GUARD_IN_BEFORE_TUNNELS: when(is_hidden, f"udp dport {PORT} {IS_MARKED} accept"),
        Anchor.GUARD_OUT_FIRST: when(is_hidden, *_outward()),
        # Copies have no socket.
        Anchor.FROM_USER: [
            f"udp dport {PORT} {HEADER[f]} daddr @remote{f} {users.FORGED}" for f in Family
        ],
    }
    chains = _chains(options.settings, subnets.foreign_scopes(options.subnets))
    return Addition("multicast", rules, chains, SETS)


def _outward() -> list[str]:
    """For `guard_out` of a host that is not exposed."""
    return [
        f"udp sport {SOURCE_PORTS[0]}-{SOURCE_PORTS[-1]} udp dport {PORT} accept",
        *(f"{_GROUPS[f]} fib saddr type != local accept" for f in Family),
    ]


def _chains(settings: Settings, foreign_scopes: Iterable[str]) -> list[Chain]:
    """The chains that those rules lead to. `foreign_scopes`: see `subnets`."""
    ends = drop(_log(REPORT), "membership reports end at the router")
    noted = f"limit rate 1/second {_log(BROADCAST)}"
    return [
        Chain("from_groups", _from_groups(foreign_scopes)),
        Chain("to_group", _to_group()),
        Chain("reports", [*_limited(JOINS, settings.join_limit), ends]),
        Chain("to_all", [*_limited(BROADCASTS, settings.broadcast_limit), noted]),
        *(Chain(f"too_many_{limit}", _too_many(limit)) for limit in METERS),
    ]


def _from_groups(foreign_scopes: Iterable[str]) -> list[str]:
    return [
        *foreign_scopes,
        *(f"{_GROUPS[f]} {HEADER[f]} saddr @remote{f} {MARK} accept" for f in Family),
        drop("", "only multicast of pods of other nodes may come from this device"),
    ]


def _to_group() -> list[str]:
    return [
        # Only `dup` has made a packet untracked at this point.
        drop("meta nfproto ipv6 ct state untracked", "this copy was looped back to the host"),
        "ip protocol 2 goto reports",
        "icmpv6 type { 131, 132, 143 } goto reports",
        drop(
            "icmpv6 type 130-137",
            "a pod must not pose as the querier, router or neighbour of others",
        ),
        f"{_TO_ALL} ip saddr @universe4 jump to_all",
        *(f"{_GROUPS[f]} {HEADER[f]} saddr @universe{f} {MARK}" for f in Family),
    ]


def _too_many(limit: str) -> list[str]:
    return [
        f"update @{limit}_logged {{ iifname limit rate 1/second }} {_log(limit)}",
        drop(f"counter name {limit}", f"the pod sends too many {limit}"),
    ]


def _limited(limit: str, rate: int) -> Sequence[str]:
    beyond = over(rate, rate * _BURST_S[limit])
    return when(rate, f"update @{limit} {{ iifname {beyond} }} goto too_many_{limit}")


def _log(prefix: str) -> str:
    return f'log prefix "{prefix}" group {LOG_GROUP}'
