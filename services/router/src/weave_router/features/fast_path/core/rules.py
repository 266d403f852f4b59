"""Rules that choose the connections which the programs of the fast path may store."""

from __future__ import annotations

from collections.abc import Iterable

from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.planner.inputs import Share
from weave_router.core.planner.switches import LATE_RESETS
from weave_router.core.rules.anchors import Anchor
from weave_router.core.rules.expressions import HEADER
from weave_router.core.rules.options import Addition, RulesetOptions
from weave_router.core.rules.ruleset import ACCEPTED
from weave_router.core.state import Sysctl

# On the fast path, connection tracking may see data and not its acknowledgement. Then it would
# forget the connection after 5 idle minutes, and a connection through a Service would break. The
# number is the time for acknowledged data, the default of Linux.
PATIENCE = [
    f"ct timeout patient{f} {{ protocol tcp; l3proto {HEADER[f]}; policy = {{ unack : 432000 }}; }}"
    for f in Family
]
# The groups of devices between which the fast path works.
_OURS = f"{{ {naming.POD_GROUP}, {naming.TUNNEL_GROUP} }}"
_BETWEEN_OURS = f"iifgroup {_OURS} oifgroup {_OURS}"
_DIRECT = (
    f"iifgroup {naming.POD_GROUP} ip daddr @direct4",
    f"oifgroup {naming.POD_GROUP} ip saddr @direct4",
)


def addition(options: RulesetOptions) -> Addition:
    """The rules for packets among pods and tunnels, and for those on a direct path."""
    direct = [rule for way in _DIRECT for rule in (*_accepted(way), *_patient(way, [Family.IPV4]))]
    rules = {
        Anchor.GUARD_FWD_BEFORE_LEAVING: direct if options.settings.direct else [],
        Anchor.GUARD_FWD_LAST: [*_accepted(_BETWEEN_OURS), *_patient(_BETWEEN_OURS, Family)],
    }
    return Addition("fast path", rules, objects=PATIENCE)


# What the plan has while the kernel can run the programs.
SHARE = Share(addition, sysctls=frozenset({Sysctl(LATE_RESETS, "1")}))


def _accepted(way: str) -> list[str]:
    """Marks packets between pods whose connection has answers and no other treatment. A packet that
    another chain drops later does not reach the programs."""
    # linux/netfilter/nf_conntrack_common.h: assured, but no changed source, sequence or helper.
    status = "ct status & (assured | snat | 0x40 | 0x2000) == assured"
    mark = f"meta mark set meta mark or {ACCEPTED:#010x}"
    # The cheap tests come first. They end the rule for packets that the programs cannot store.
    return [f"{status} ct state established {way} {mark}"]


def _patient(way: str, families: Iterable[Family]) -> list[str]:
    """Gives new connections that may take the fast path the times of `PATIENCE`."""
    ours = f"meta l4proto tcp {way}"
    return [
        f'ct state new meta nfproto ipv{f} {ours} ct timeout set "patient{f}"' for f in families
    ]
