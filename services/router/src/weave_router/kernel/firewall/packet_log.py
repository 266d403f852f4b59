"""Receives the packets that a rule copies to an NFLOG group (linux/netfilter/nfnetlink_log.h)."""

from __future__ import annotations

import logging
import struct

from weave_netlink import wire
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_router.kernel.firewall import features
from weave_router.kernel.firewall.nftables import Nftables

_CONFIG = 4 << 8 | 1
_BIND = wire.u8(1, 1)
_MODE, _COPY_PACKET = 2, 2
_AT_ONCE = wire.attribute(5, struct.pack(">I", 1))
_IN_DEVICE, _PAYLOAD = 4, 9
_LOOPBACK = (1).to_bytes(4)

log = logging.getLogger(__name__)


class PacketLog(NetlinkSocket):
    """One group. It never blocks."""

    def __init__(self) -> None:
        super().__init__(NETLINK_NETFILTER)

    def listen(self, group: int, size: int) -> None:
        """Asks for the first `size` bytes of each packet.

        Raises OSError if the kernel has no such log, or another program has the group.
        """
        mode = wire.attribute(_MODE, struct.pack(">IBx", size, _COPY_PACKET))
        payload = struct.pack(">BBH", 0, 0, group) + _BIND + mode + _AT_ONCE
        self.execute_all([wire.Request(_CONFIG, 0, payload, f"NFLOG group {group}")])
        self._socket.setblocking(False)

    def read(self) -> list[tuple[bytes, bool]]:
        """Some packets, each with whether the node sent it to itself. Raises OSError if others
        were lost."""
        found = (wire.parse_attributes(each.payload, 4) for each in self._receive())
        return [(each.get(_PAYLOAD, b""), each.get(_IN_DEVICE) == _LOOPBACK) for each in found]


def open_log(nft: Nftables, group: int, size: int, loss: str) -> PacketLog | None:
    """A log that listens. None: the kernel cannot copy packets, and a warning names the `loss`."""
    packets = PacketLog()
    try:
        packets.listen(group, size)
        refusal = features.refusal(nft, f"chain c {{ log group {group}; }}")
    except OSError as error:
        refusal = str(error)
    if not refusal:
        return packets
    packets.close()
    reason = f"it needs `log` of nftables and NFLOG group {group}: {refusal}"
    log.warning(loss, extra={"reason": reason})
    return None
