"""The part of `inet weave` for multicast: it guards, limits and marks packets to groups.

The tables of `planner.groups` copy only marked packets. So they do nothing without these rules,
such as after a rollback to a release whose policies do not know copies.
"""

from __future__ import annotations

from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.rules.expressions import HEADER, Chains

DEVICE = "weave-groups"
PORT = FOOTPRINT.udp_ports.stop
# Each is a tracked connection for each peer, so a pod must not choose among many.
SOURCE_PORTS = range(61000, 61008)
LOG_GROUP = 88
# The bit of `ruleset.MARK`. That is only for forwarded packets, and these are never forwarded.
MARK = "meta mark set meta mark or 0x00100000"
IS_MARKED = "meta mark and 0x00100000 != 0"
TO_GROUP = {Family.IPV4: "ip daddr >= 224.0.0.0", Family.IPV6: "ip6 daddr ff00::/8"}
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


def with_guards(chains: Chains, *, exposed: bool) -> Chains:
    """The chains with the rules for multicast."""
    # 240.0.0.0/4 may be a pod CIDR.
    groups = {**TO_GROUP, Family.IPV4: "ip daddr { 224.0.0.0/4, 255.255.255.255 }"}
    first = {
        "guard": [f'iifname "{DEVICE}" goto from_groups'],
        "from_pod": [f"{TO_GROUP[f]} jump to_group" for f in Family],
        # A full packet becomes two fragments between the nodes.
        "fragments": [f"iifgroup != {naming.POD_GROUP} {IS_MARKED} accept"],
    }
    if not exposed:
        first["guard_in"] = [f"udp dport {PORT} {IS_MARKED} accept"]
        first["guard_out"] = [
            f"udp sport {SOURCE_PORTS[0]}-{SOURCE_PORTS[-1]} udp dport {PORT} accept",
            *(f"{groups[f]} fib saddr type != local accept" for f in Family),
        ]
    added = {
        "from_groups": [
            *(f"{groups[f]} {HEADER[f]} saddr @remote{f} {MARK} accept" for f in Family),
            "drop",
        ],
        "to_group": [
            "ip protocol 2 goto reports",
            "icmpv6 type { 131, 132, 143 } goto reports",
            # A pod must not pose as the querier, router or neighbour of others.
            "icmpv6 type 130-137 drop",
            f"{_TO_ALL} ip saddr @universe4 jump to_all",
            *(f"{groups[f]} {HEADER[f]} saddr @universe{f} {MARK}" for f in Family),
        ],
        "reports": [_limited(JOINS), f"{_log(REPORT)} drop"],
        "to_all": [_limited(BROADCASTS), f"limit rate 1/second {_log(BROADCAST)}"],
    }
    for limit in LIMITS:
        added[f"too_many_{limit}"] = [
            f"update @{limit}_logged {{ iifname limit rate 1/second }} {_log(limit)}",
            f"counter name {limit} drop",
        ]
    found = {name: ("", rules) for name, rules in added.items()} | chains
    for name, rules in first.items():
        hooked, former = chains[name]
        # Packets of pods and tunnels leave `guard` by its first two rules.
        at = 2 if name == "guard" else 0
        found[name] = hooked, [*former[:at], *rules, *former[at:]]
    return found


def _limited(limit: str) -> str:
    rate, burst = LIMITS[limit]
    over = f"limit rate over {rate}/second burst {burst} packets"
    return f"update @{limit} {{ iifname {over} }} goto too_many_{limit}"


def _log(prefix: str) -> str:
    return f'log prefix "{prefix}" group {LOG_GROUP}'
