"""Reads the packets that policies dropped from the kernel's log."""

from __future__ import annotations

import errno
import struct
from dataclasses import dataclass

from weave_model.prefix import Prefix
from weave_npc.core.enforcement.compiler import STAGED
from weave_npc.core.policies.policy import Direction
from weave_npc.core.verdicts.verdict import Flow
from weave_npc.kernel.base import LOG_GROUP
from weave_npc.kernel.expressions import PROTOCOLS
from weave_npc.kernel.packet_log import PacketLog

_COPIED_BYTES, _GATHER_S = 96, 0.1
_PROTOCOL_NAMES = {number: protocol for protocol, number in PROTOCOLS.items()}


@dataclass(frozen=True, slots=True)
class Drop:
    """The first packet of a connection that policies of one direction blocked.

    Without a direction it was not blocked, but staged policies watch it.
    """

    direction: Direction | None
    flow: Flow


class DropLog(PacketLog):
    """The group of the table of the policies."""

    def __init__(self) -> None:
        super().__init__(LOG_GROUP, _COPIED_BYTES, _GATHER_S)

    def read(self) -> list[Drop]:
        """The drops that have arrived. The kernel counts those that were lost on the way."""
        try:
            packets = self.packets()
        except OSError as error:
            if error.errno == errno.ENOBUFS:
                return []
            raise
        return [
            Drop(None if prefix == STAGED else Direction(prefix), flow)
            for prefix, packet in packets
            if prefix in {STAGED, *Direction} and (flow := flow_of(packet))
        ]


def flow_of(packet: bytes) -> Flow | None:
    """The connection that a packet opens. None: the IP header is incomplete."""
    try:
        if packet[0] >> 4 == 4:
            number, start, ends = packet[9], (packet[0] & 15) * 4, packet[12:20]
        else:
            number, start, ends = packet[6], 40, packet[8:40]
        half = len(ends) // 2
        source, destination = (
            Prefix.from_bytes(end, half * 8) for end in (ends[:half], ends[half:])
        )
        protocol = _PROTOCOL_NAMES.get(number)
        if protocol is None:
            return Flow(source, destination)
        (port,) = struct.unpack_from(">H", packet, start + 2)
    except (IndexError, ValueError, struct.error):
        return None
    return Flow(source, destination, protocol, port)
