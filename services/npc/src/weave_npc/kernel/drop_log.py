"""Reads the packets that policies dropped from the kernel's log."""

from __future__ import annotations

import errno
import struct
from dataclasses import dataclass, field

from weave_model.prefix import Prefix
from weave_netlink import conntrack
from weave_npc.core.enforcement.compiler import STAGED
from weave_npc.core.verdicts.verdict import Flow
from weave_npc.kernel.base import LOG_GROUP
from weave_npc.kernel.expressions import PROTOCOLS
from weave_npc.kernel.lost_rules import HELD, RESET
from weave_npc.kernel.packet_log import PacketLog
from weave_policy.facts import Protocol
from weave_policy.policy import Direction

_COPIED_BYTES, _GATHER_S = 96, 0.1
# The headers of IPv6 that the kernel skips to find the protocol (RFC 8200).
_FRAGMENT = 44
_EXTENSIONS = 0, 43, _FRAGMENT, 60
_PROTOCOL_NAMES = {number: protocol for protocol, number in PROTOCOLS.items()}


@dataclass(frozen=True, slots=True)
class Drop:
    """The first packet of a connection that policies of one direction blocked.

    Without a direction it was not blocked, but staged policies watch it.
    """

    direction: Direction | None
    flow: Flow
    # 0: it is not known.
    source_port: int = field(default=0, compare=False)

    @property
    def seems_an_answer(self) -> bool:
        """Whether a datagram goes from a port as servers have it to a port as clients have it."""
        has_ports = 0 < self.source_port < conntrack.FIRST_CLIENT_PORT <= self.flow.port
        return has_ports and self.flow.protocol is Protocol.UDP


@dataclass(frozen=True, slots=True)
class Lost:
    """A packet of a connection that conntrack has forgotten. It was held back, or got a reset."""

    # None: a report could not be read, or was lost. The kernel may wait for an answer to it.
    packet: conntrack.Direction | None
    is_reset: bool


class DropLog(PacketLog):
    """The group of the table of the policies."""

    def __init__(self) -> None:
        super().__init__(LOG_GROUP, _COPIED_BYTES, _GATHER_S)

    def read(self) -> list[Drop | Lost]:
        """The drops that have arrived. The kernel counts those that were lost on the way."""
        try:
            packets = self.packets()
        except OSError as error:
            if error.errno == errno.ENOBUFS:
                return [Lost(None, is_reset=False)]
            raise
        found: list[Drop | Lost] = []
        for prefix, packet in packets:
            if (seen := _tuple_of(packet)) is None:
                found += [Lost(None, is_reset=False)] * (prefix == HELD)
            elif prefix in (HELD, RESET):
                found.append(Lost(seen, prefix == RESET))
            elif prefix in {STAGED, *Direction}:
                direction = None if prefix == STAGED else Direction(prefix)
                found.append(Drop(direction, opened_by(seen), seen.source_port))
        return found


def opened_by(packet: conntrack.Direction) -> Flow:
    """The connection, if the sender of this packet is its client."""
    source, destination = (Prefix.from_bytes(end, len(end) * 8) for end in packet[:2])
    return Flow(source, destination, _PROTOCOL_NAMES.get(packet.protocol), packet.destination_port)


def _tuple_of(packet: bytes) -> conntrack.Direction | None:
    try:
        if packet[0] >> 4 == 4:
            number, start = packet[9], (packet[0] & 15) * 4
            source, destination = struct.unpack_from("4s4s", packet, 12)
        else:
            number, start = packet[6], 40
            source, destination = struct.unpack_from("16s16s", packet, 8)
            while number in _EXTENSIONS:
                length = 8 if number == _FRAGMENT else 8 * (packet[start + 1] + 1)
                number, start = packet[start], start + length
        ports = struct.unpack_from(">HH", packet, start) if number in _PROTOCOL_NAMES else (0, 0)
    except IndexError, struct.error:
        return None
    return conntrack.Direction(source, destination, number, *ports)
