"""Rules for the TCP segments that open and reset connections. Others pass after one test.

- **MSS.** A container or a virtual machine inside a pod may have a larger MTU than the pod. Only
  ICMP would tell both ends, and it is often lost. So each SYN from or to a pod announces at most
  what the routes carry. The kernel never raises the number. So does a peer's connection to a
  NodePort: its kernel would apply an ICMP error to all packets for this node, also to the tunnel.
- **Resets.** The kernel does not translate a segment that conntrack calls invalid, such as one far
  ahead of the window. It reaches a node or a pod that has no such socket, and the reset from there
  would end the connection. So that reset is dropped. The segment itself passes, because a host with
  asymmetric routes needs it.

The answer to a segment with ACK has no flag but RST (RFC 9293 section 3.10.7.1). The resets for a
closed port and those of a socket also have ACK, and always pass.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.rules.chain import Chain, PortChange, drop, when
from weave_router.core.rules.expressions import HEADER
from weave_router.core.rules.source_ports import TAKEN

# The ports of invalid segments for the node. Its reset follows at once.
SETS: Mapping[str, str] = {
    "invalid_ports": (
        "type inet_service . inet_service; size 4096; flags dynamic, timeout; timeout 1s"
    )
}
# IP and TCP without options (RFC 6691).
_HEADER_BYTES = {Family.IPV4: 40, Family.IPV6: 60}
_FROM_POD, _TO_POD = (f"{side}group {naming.POD_GROUP}" for side in ("iif", "oif"))
_MSS = "tcp option maxseg size"
_BARE_RESET = "tcp flags == rst"
_STRAY = "the reset for an invalid segment could end a translated connection"

FORWARD = "tcp flags & (syn | rst) != 0 jump syn_or_reset"
INPUT = "ct state invalid jump invalid_in", f"{_FROM_POD} tcp flags & syn != 0 jump syn_in"
# The output hook comes before conntrack, so the ports tell what the reset answers.
OUTPUT = drop(f"{_BARE_RESET} tcp dport . tcp sport @invalid_ports", _STRAY)
# For the first packet of a connection. It passes no forward chain if the node sends it to a
# Service, or if IPVS takes it.
FIRST_OUT = "jump syn_or_reset"


def chains(smallest_mtu: int, *, is_loose: bool) -> list[Chain]:
    """The chains behind the rules above. `smallest_mtu` is that of the pods of this node.

    Unless conntrack `is_loose`, it also calls each segment of a forgotten connection invalid. These
    need their resets, so none is dropped.
    """
    return [
        Chain("clamp", [PortChange(f"{pod} {_MSS} set rt mtu") for pod in (_FROM_POD, _TO_POD)]),
        Chain("stray_reset", when(is_loose, *(drop(p, _STRAY) for p in (_FROM_POD, _TO_POD)))),
        Chain("syn_or_reset", list(_syn_or_reset(smallest_mtu))),
        Chain("syn_in", list(_syn_in(smallest_mtu))),
        Chain("invalid_in", when(is_loose, *_invalid_in())),
    ]


def _syn_or_reset(smallest_mtu: int) -> Iterator[str]:
    for family in Family:
        of_peer = f"ct status dnat ct original {HEADER[family]} saddr @peers{family}"
        yield PortChange(f"{of_peer} {_MSS} set rt mtu")
    # `rt mtu` looks up a route. A SYN that fits each pod does not get there.
    for family, headers in _HEADER_BYTES.items():
        yield f"meta nfproto ipv{family} {_MSS} > {smallest_mtu - headers} goto clamp"
    yield f"{_BARE_RESET} ct state invalid goto stray_reset"


def _syn_in(smallest_mtu: int) -> Iterator[str]:
    """A socket of the node knows the MTU of a pod from the route, unless a Service or a host port
    hides the pod. The input hook has no `rt mtu`."""
    for family, headers in _HEADER_BYTES.items():
        clamp = f"{_MSS} set {smallest_mtu - headers}"
        yield PortChange(f"ct status dnat ct direction reply meta nfproto ipv{family} {clamp}")


def _invalid_in() -> list[str]:
    return [
        drop(f"{_BARE_RESET} {_FROM_POD}", _STRAY),
        # A FIN or a SYN-ACK is also invalid if conntrack has forgotten its connection. A server of
        # the node must answer these, and no translated connection has its port.
        f"tcp flags & fin != 0 tcp dport @{TAKEN['tcp']} return",
        "tcp flags & syn == 0 update @invalid_ports { tcp sport . tcp dport }",
    ]
