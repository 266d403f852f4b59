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
# The bit of a connection's label that says that it has begun on a detour.
_DETOURED_LABEL = 106
# kube-proxy's request for a masquerade.
_MASQUERADE_MARK = 0x4000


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
        # A masqueraded connection must keep its device, or the kernel ends it.
        settled = f"ct label {openings.SETTLED_LABEL} ct status & snat == 0 accept"
        # A pod of this node may have an address in a block of another node.
        arriving = [settled, f"ip daddr @remote4 fib daddr oifname != {PODS} goto detour"]
        balanced = [settled, f"ip daddr @remote4 oifname != {PODS} goto detour"]
        yield Chain("detour", _detour())
        yield Chain("detours", arriving, hook("filter", "prerouting", _BEFORE_ROUTING))
        # IPVS sends its packets from there.
        yield Chain("detours_balanced", balanced, hook("route", "output", _BEFORE_ROUTING))


def _detour() -> list[str]:
    """Marks the packets of pods that are no answers. Those of this node probe the direct path."""
    marked = f"{_without(EGRESS_MASK)} or {DETOUR_MARK:#010x} accept"
    of_pod = "ip saddr @local4 fib saddr type != local"
    return [
        f"ct status snat ct direction original ct label {_DETOURED_LABEL} {marked}",
        "ct status snat accept",
        # Such a connection would end with its detour, as after a rollback.
        f"meta mark and {_MASQUERADE_MARK:#010x} != 0 accept",
        f"ct direction original {of_pod} ct label set {_DETOURED_LABEL} {marked}",
        f"ct state invalid {of_pod} {marked}",
        # Fragments above a pod's limit are not tracked.
        f"ip frag-off & 0x3fff != 0 {of_pod} {marked}",
        # A relay hands the tag on.
        f"iifgroup {naming.TUNNEL_GROUP} @ll,48,32 0x{openings.TAG.hex()} {marked}",
    ]


def _without(bits: int) -> str:
    return f"meta mark set meta mark and {0xFFFFFFFF ^ bits:#010x}"
