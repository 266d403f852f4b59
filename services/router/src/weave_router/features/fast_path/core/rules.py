"""Rules that choose the connections which the programs of the fast path may store."""

from __future__ import annotations

from dataclasses import dataclass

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
_TUNNEL = naming.VXLAN[Family.IPV4]


@dataclass(frozen=True, slots=True)
class Rules:
    """The rules for packets among pods and tunnels, and for those on a direct path.

    `exits`: the tunnel and the uplinks, if they have the programs. These clear the mark, as the
    kernel does for a packet that enters a pod. A packet for any other device gets none.
    """

    exits: frozenset[str] = frozenset()

    def __call__(self, options: RulesetOptions) -> Addition:
        """See `FeatureRules`."""
        rules = {
            Anchor.GUARD_FWD_BEFORE_LEAVING: self._direct() if options.settings.direct else [],
            Anchor.GUARD_FWD_LAST: self._between_ours(),
        }
        return Addition("fast path", rules, objects=PATIENCE)

    def _between_ours(self) -> list[str]:
        # Comparisons cost less than a set or a range.
        to_tunnel = f'oifname != "{_TUNNEL}" ' if _TUNNEL in self.exits else ""
        return [
            f"iifgroup != {naming.POD_GROUP} iifgroup != {naming.TUNNEL_GROUP} accept",
            f"oifgroup != {naming.POD_GROUP} {to_tunnel}accept",
            f"{_accepted()} accept",
            "ct state != new accept",
            *(_patient(f) for f in Family),
        ]

    def _direct(self) -> list[str]:
        from_pod = f"iifgroup {naming.POD_GROUP} ip daddr @direct4"
        to_pod = f"oifgroup {naming.POD_GROUP} ip saddr @direct4"
        ways = [f'{from_pod} oifname "{name}"' for name in sorted(self.exits - {_TUNNEL})]
        return [
            *(_accepted(way) for way in (*ways, to_pod)),
            *(f"ct state new {way} {_patient(Family.IPV4)}" for way in (from_pod, to_pod)),
        ]


def share(exits: frozenset[str]) -> Share:
    """What the plan has while the kernel can run the programs."""
    return Share(Rules(exits), sysctls=frozenset({Sysctl(LATE_RESETS, "1")}))


def _accepted(way: str = "") -> str:
    """Marks packets between pods whose connection has answers and no other treatment. A packet that
    another chain drops later does not reach the programs."""
    # linux/netfilter/nf_conntrack_common.h: assured, but no changed source, sequence or helper.
    status = "ct status & (assured | snat | 0x40 | 0x2000) == assured"
    mark = f"meta mark set meta mark or {ACCEPTED:#010x}"
    # The cheap tests come first. They end the rule for packets that the programs cannot store.
    return " ".join(filter(None, [status, "ct state established", way, mark]))


def _patient(family: Family) -> str:
    """Gives a new connection that may take the fast path the times of `PATIENCE`."""
    return f'meta nfproto ipv{family} meta l4proto tcp ct timeout set "patient{family}"'
