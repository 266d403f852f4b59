"""Rules in `inet weave` that keep one sender from filling the memory for reassembly.

The kernel reassembles fragments before it tracks a packet. Incomplete datagrams of one sender could
fill all memory for this, and then no large datagram of the node would pass. Datagrams that complete
take none. So a sender has a limit only until one of its datagrams completes, and again if
`incomplete` finds that it fills the memory.

Beyond the limit, fragments between pods are not tracked and pass as they are. That is enough unless
a rule translates them or checks their ports. Other fragments are dropped.
"""

from __future__ import annotations

from collections.abc import Mapping

from weave_model.prefix import Family
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.chain import Chain, drop, when
from weave_router.core.rules.expressions import HEADER, WHOLE, hook, over
from weave_router.core.rules.options import RulesetOptions

# While many fragments arrive, the rules wake the router through this NFLOG group. A sender could
# fill the memory between two of its routine checks.
LOG_GROUP = 90
_ALARM = f"{over(500, 500)} limit rate 20/second burst 1 packets log group {LOG_GROUP}"
# All senders with the limit together may send as much as this many of them.
_ALL_SENDERS = 3

# Stems of sets of senders. These count the fragments that go into reassembly, the last and the
# small ones among them, and the datagrams that come out. Rules look a sender up only with `!=`: a
# match would count.
ARRIVED, SHORT, COMPLETED = "fragments_in", "fragments_short", "reassembled"
# Senders that the router has given the limit, and those that have hit it.
WASTEFUL, LIMITED = "wasteful", "fragments_limited"
_LOW, _PAUSED = "fragmenters", "fragments_paused"
_TIMEOUTS = {
    **dict.fromkeys((ARRIVED, SHORT, COMPLETED, LIMITED), "5s"),
    _LOW: "10s",
    WASTEFUL: "30s",
    # A limit that refuses single fragments would leave nearly all datagrams incomplete.
    _PAUSED: "100ms",
}
SETS: Mapping[str, str] = {
    f"{stem}{f}": f"type ipv{f}_addr; size 4096; flags dynamic, timeout; timeout {timeout}"
    for stem, timeout in _TIMEOUTS.items()
    for f in Family
}

# Only while the kernel reassembles (-400). `ruleset.LEVEL_MARKS` use the bit later on the way.
_MARK = 0x00400000
_AFTER_REASSEMBLY = -399
_MORE = {Family.IPV4: "ip frag-off & 0x2000", Family.IPV6: "frag more-fragments"}
# Such fragments take much memory for few bytes.
_IS_SMALL = "meta length < 512"
_SOURCE = {f: f"{HEADER[f]} saddr" for f in Family}


def chains(options: RulesetOptions, *, has_alarm: bool) -> list[Chain]:
    """The chain `fragments`, which takes whole packets, too, and those behind it."""
    pause = [f"add @{_PAUSED}{f} {{ {_SOURCE[f]} }}" for f in Family]
    return [
        Chain("fragments", _fragments(options)),
        Chain("few_fragments", _few_fragments(options.settings.incomplete_fragment_limit)),
        Chain("reassembly", [*_reassembly(), *when(has_alarm, _ALARM)]),
        Chain("pause_fragments", [*pause, "goto too_many_fragments"]),
        Chain("too_many_fragments", _too_many_fragments()),
        Chain("count_datagram", _count_datagram()),
        Chain(
            "reassembled",
            [f"meta mark and {_MARK:#010x} != 0 goto count_datagram"],
            hook("filter", "prerouting", _AFTER_REASSEMBLY),
        ),
    ]


def _fragments(options: RulesetOptions) -> list[str]:
    limits = [
        *(f"{_SOURCE[f]} @{_PAUSED}{f} goto too_many_fragments" for f in Family),
        *(f"{_SOURCE[f]} != @{COMPLETED}{f} goto few_fragments" for f in Family),
        *(f"{_SOURCE[f]} @{WASTEFUL}{f} goto few_fragments" for f in Family),
        "goto reassembly",
    ]
    return [
        f"{WHOLE[Family.IPV4]} accept",
        # A whole IPv6 packet with other headers.
        "meta nfproto ipv6 exthdr frag missing accept",
        Anchor.FRAGMENTS_BEFORE_LIMITS,
        *when(options.settings.incomplete_fragment_limit, *limits),
    ]


def _few_fragments(rate: int) -> list[str]:
    of_each = (
        f"update @{_LOW}{f} {{ {_SOURCE[f]} {over(rate, 2 * rate)} }} goto pause_fragments"
        for f in Family
    )
    of_all = f"{over(_ALL_SENDERS * rate, _ALL_SENDERS * rate)} goto too_many_fragments"
    return [*when(rate, *of_each, of_all), "goto reassembly"]


def _reassembly() -> list[str]:
    mark = f"meta mark set meta mark or {_MARK:#010x}"
    return [
        *(f"{_count(ARRIVED, f)} {mark}" for f in Family),
        *(f"{_MORE[f]} == 0 {_count(SHORT, f)}" for f in Family),
        *(f"{_IS_SMALL} {_MORE[f]} != 0 {_count(SHORT, f)}" for f in Family),
    ]


def _count_datagram() -> list[str]:
    """Packets of other senders have the bit from another program, and keep it."""
    unmark = f"meta mark set meta mark and {0xFFFFFFFF ^ _MARK:#010x}"
    return [
        *(f"{_SOURCE[f]} != @{ARRIVED}{f} accept" for f in Family),
        *(f"{unmark} {_count(COMPLETED, f)}" for f in Family),
    ]


def _count(stem: str, family: Family) -> str:
    return f"update @{stem}{family} {{ {_SOURCE[family]} counter }}"


def _too_many_fragments() -> list[str]:
    purpose = "too many fragments arrive"
    return [
        *(f"update @{LIMITED}{f} {{ {_SOURCE[f]} }}" for f in Family),
        # The node would reassemble them anyway.
        drop("fib daddr type local counter name fragments", purpose),
        *(f"{HEADER[f]} daddr @universe{f} notrack accept" for f in Family),
        drop("counter name fragments", purpose),
    ]
