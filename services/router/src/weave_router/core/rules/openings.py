"""Rules that write the tag of `weave_model.openings` into the tunnel packets that npc has marked.

nft corrects no checksum for bytes behind the UDP header, so the new bytes have the sum of the old.
Where IPv4 can leave without the VXLAN device, further rules send the packets that need the tag on a
*detour* through that device (`core.planner.detours`).
"""

from __future__ import annotations

from collections.abc import Iterator

from weave_model import openings
from weave_router.core import naming
from weave_router.core.rules.chain import Chain, PortChange, when
from weave_router.core.rules.closed_ports import VXLAN_PORTS
from weave_router.core.rules.expressions import PODS, hook
from weave_router.core.rules.options import RulesetOptions
from weave_router.core.state import DETOUR_MARK, EGRESS_MASK

_TO_TUNNEL = f"udp dport {VXLAN_PORTS[0]}-{VXLAN_PORTS[-1]}"
# For `guard_out`.
OUTPUT = f"meta mark and {openings.MARK:#010x} != 0 {_TO_TUNNEL} jump opening"
# It follows the headers of UDP and VXLAN, and the Ethernet destination.
_SOURCE_MAC = "@th,176,48"
# After each DNAT, and after a reverse path filter of the host.
_BEFORE_ROUTING = 21
_SETTLED = f"ct label {openings.SETTLED_LABEL} accept"
_GUARDED = f"ct label {openings.GUARDED_LABEL} ct direction original"


def chains(options: RulesetOptions) -> Iterator[Chain]:
    """The chain that `OUTPUT` leads to, and those of the detour."""
    skips_vxlan = options.settings.direct or options.encryption.is_process
    has_detours = skips_vxlan and options.has_policies
    own, tagged = options.tunnel_mac.hex(), openings.tagged(options.tunnel_mac).hex()
    on_detour = f"meta mark and {EGRESS_MASK:#010x} == {DETOUR_MARK:#010x}"
    rules = [
        _without(openings.MARK),
        *when(has_detours, f"{on_detour} {_without(EGRESS_MASK)}"),
        PortChange(f"{_SOURCE_MAC} 0x{own} {_SOURCE_MAC} set 0x{tagged}"),
    ]
    yield Chain("opening", rules)
    if has_detours:
        to_others = [_SETTLED, "ip daddr @remote4 goto detour"]
        balanced = [_SETTLED, f"{_GUARDED} ip daddr @remote4 oifname != {PODS} {_detoured()}"]
        yield Chain("detour", _detour())
        yield Chain("detours", to_others, hook("filter", "prerouting", _BEFORE_ROUTING))
        # IPVS sends its packets from there.
        yield Chain("detours_balanced", balanced, hook("route", "output", _BEFORE_ROUTING))


def _detour() -> list[str]:
    from_pod = f"iifgroup {naming.POD_GROUP}"
    needs_tag = (
        _GUARDED,
        f"{from_pod} ct state invalid",
        # Fragments above a pod's limit are not tracked.
        f"{from_pod} ip frag-off & 0x3fff != 0",
        # A relay hands the tag on.
        f"iifgroup {naming.TUNNEL_GROUP} @ll,48,32 0x{openings.TAG.hex()}",
    )
    # A pod of this node may have an address in a block of another node.
    return [f"{match} fib daddr oifname != {PODS} {_detoured()}" for match in needs_tag]


def _detoured() -> str:
    return f"{_without(EGRESS_MASK)} or {DETOUR_MARK:#010x}"


def _without(bits: int) -> str:
    return f"meta mark set meta mark and {0xFFFFFFFF ^ bits:#010x}"
