"""The part of `inet weave` for multicast: it guards, limits and marks packets to groups.

The tables of `planner.groups` copy only marked packets. So they do nothing without these rules,
such as after a rollback to a release whose policies do not know copies.
"""

from __future__ import annotations

from collections.abc import Iterable

from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.rules.chain import Chain, drop
from weave_router.core.rules.expressions import HEADER

DEVICE = "weave-groups"
PORT = FOOTPRINT.udp_ports.stop
# Each is a tracked connection for each peer, so a pod must not choose among many.
SOURCE_PORTS = range(61000, 61008)
LOG_GROUP = 88
# The bit of `ruleset.MARK`. That is only for forwarded packets, and these are never forwarded.
MARK = "meta mark set meta mark or 0x00100000"
IS_MARKED = "meta mark and 0x00100000 != 0"
TO_GROUP = {Family.IPV4: "ip daddr >= 224.0.0.0", Family.IPV6: "ip6 daddr ff00::/8"}
# 240.0.0.0/4 may be a pod CIDR.
_GROUPS = {**TO_GROUP, Family.IPV4: "ip daddr { 224.0.0.0/4, 255.255.255.255 }"}
_TO_ALL = "ip daddr { 224.0.0.1, 255.255.255.255 }"

# Prefixes in the log: a pod has joined or left, has sent a broadcast, or is past a limit.
REPORT, BROADCAST, JOINS, BROADCASTS = "report", "broadcast", "joins", "broadcasts"
# For each pod: per second, and as a burst. Linux sends two reports for a join or a leave.
LIMITS = {JOINS: (10, 200), BROADCASTS: (100, 500)}
SETS = {
    f"{limit}{end}": "type ifname; size 4096; flags dynamic, timeout; timeout 1m"
    for limit in LIMITS
    for end in ("", "_logged")
}


def from_device() -> str:
    """For `guard`: copies from other nodes."""
    return f'iifname "{DEVICE}" goto from_groups'


def from_pod() -> list[str]:
    """For `from_pod`. Packets to a group return to it, for the test of their source."""
    return [f"{TO_GROUP[f]} jump to_group" for f in Family]


def fragments() -> str:
    """For `fragments`. A full packet becomes two fragments between the nodes."""
    return f"iifgroup != {naming.POD_GROUP} {IS_MARKED} accept"


def inward() -> str:
    """For `guard_in` of a host that is not exposed."""
    return f"udp dport {PORT} {IS_MARKED} accept"


def outward() -> list[str]:
    """For `guard_out` of a host that is not exposed."""
    return [
        f"udp sport {SOURCE_PORTS[0]}-{SOURCE_PORTS[-1]} udp dport {PORT} accept",
        *(f"{_GROUPS[f]} fib saddr type != local accept" for f in Family),
    ]


def chains(foreign_scopes: Iterable[str]) -> list[Chain]:
    """The chains that those rules lead to. `foreign_scopes`: see `subnets`."""
    return [
        Chain("from_groups", _from_groups(foreign_scopes)),
        Chain("to_group", _to_group()),
        Chain(
            "reports", [_limited(JOINS), drop(_log(REPORT), "membership reports end at the router")]
        ),
        Chain("to_all", [_limited(BROADCASTS), f"limit rate 1/second {_log(BROADCAST)}"]),
        *(Chain(f"too_many_{limit}", _too_many(limit)) for limit in LIMITS),
    ]


def _from_groups(foreign_scopes: Iterable[str]) -> list[str]:
    return [
        *foreign_scopes,
        *(f"{_GROUPS[f]} {HEADER[f]} saddr @remote{f} {MARK} accept" for f in Family),
        drop("", "only multicast of pods of other nodes may come from this device"),
    ]


def _to_group() -> list[str]:
    return [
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


def _limited(limit: str) -> str:
    rate, burst = LIMITS[limit]
    over = f"limit rate over {rate}/second burst {burst} packets"
    return f"update @{limit} {{ iifname {over} }} goto too_many_{limit}"


def _log(prefix: str) -> str:
    return f'log prefix "{prefix}" group {LOG_GROUP}'
