"""Reads "fragmentation needed" (RFC 1191 section 4) and "packet too big" (RFC 4443 section 3.2)."""

from __future__ import annotations

import struct
from dataclasses import dataclass

from weave_model.prefix import Prefix

# The MTU, and the destination of the quoted packet, from the start of the ICMP header.
_ICMP = struct.Struct("!6xH16x4s")
_ICMPV6 = struct.Struct("!4xI24x16s")
_IPV6_HEADER_BYTES, _NEXT_HEADER, _IS_ICMPV6 = 40, 6, 58
# The longest IP header that `parse` takes, and the longest of the two above.
NEEDED_BYTES = 60 + _ICMPV6.size


@dataclass(frozen=True, slots=True)
class TooBig:
    """The claim that packets to `destination` may have at most `mtu` bytes."""

    destination: Prefix
    mtu: int
    # The kernel of this node has refused the packet.
    is_own: bool = False


def parse(packet: bytes, *, is_own: bool) -> TooBig | None:
    """Takes an IP packet that the rules have chosen. None: it is cut off or has further headers."""
    if len(packet) <= _IPV6_HEADER_BYTES:
        return None
    if packet[0] >> 4 == 4:
        layout, start = _ICMP, 4 * (packet[0] & 0xF)
    elif packet[_NEXT_HEADER] == _IS_ICMPV6:
        layout, start = _ICMPV6, _IPV6_HEADER_BYTES
    else:
        return None
    if len(packet) < start + layout.size:
        return None
    mtu, address = layout.unpack_from(packet, start)
    return TooBig(Prefix.from_bytes(address, 8 * len(address)), mtu, is_own)
