"""Changes of nf_tables that the kernel applies completely or not at all."""

from __future__ import annotations

import socket
from collections.abc import Sequence

from weave_netlink import wire
from weave_netlink.buffers import set_buffer
from weave_netlink.nftables import BATCH_BEGIN, BATCH_END
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkError, NetlinkSocket, error_of
from weave_netlink.wire import Request

# A transaction is one datagram. The largest that a full cluster needs has some 3 MB.
_SEND_BYTES = 64 << 20
_RECEIVE_BYTES = 8 << 20


class TransactionSocket(NetlinkSocket):
    """A socket for nf_tables in the network namespace of the creating thread."""

    def __init__(self) -> None:
        super().__init__(NETLINK_NETFILTER)
        set_buffer(self._socket, socket.SO_SNDBUF, _SEND_BYTES)
        set_buffer(self._socket, socket.SO_RCVBUF, _RECEIVE_BYTES)

    def commit(self, requests: Sequence[Request]) -> None:
        """Applies all requests at once. Raises NetlinkError for the first refused one."""
        if not requests:
            return
        messages = [BATCH_BEGIN, *requests, BATCH_END]
        first = self._sequence + 1
        self._sequence += len(messages)
        last = self._sequence - 1
        frames = (
            wire.frame(message, sequence, wire.NLM_F_ACK if sequence == last else 0)
            for sequence, message in enumerate(messages, first)
        )
        self._socket.send(b"".join(frames))
        refused: NetlinkError | None = None
        while True:
            for message in self._receive():
                if message.kind != wire.NLMSG_ERROR or not first <= message.sequence <= last:
                    continue
                error = error_of(message, messages[message.sequence - first])
                if error.errno and refused is None:
                    refused = error
                # An error of the whole transaction has the number of its first message.
                if message.sequence == last or (message.sequence == first and error.errno):
                    if refused is not None:
                        raise refused
                    return
