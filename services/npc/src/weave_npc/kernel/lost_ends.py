"""Asks pods and conntrack about forgotten connections, and gives conntrack their entries back."""

from __future__ import annotations

import asyncio
import errno
import selectors
import socket
import struct
import time
from collections.abc import Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from weave_netlink import conntrack, wire
from weave_netlink.conntrack import Direction
from weave_netlink.nftables import Kind, Messages, big
from weave_netlink.policy_table import TABLE
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkError, NetlinkSocket
from weave_netlink.wire import Request
from weave_npc.kernel.expressions import CUT_LABEL, JUDGED_LABELS, SEALED_LABEL, label_bits
from weave_npc.kernel.lost_rules import RESET

# An address and a TCP port.
Place = tuple[bytes, int]

# The kernel of the same host answers, not the program.
_ANSWER_S = 0.1
# No program uses it. A pod that accepts it has a proxy that accepts each port.
_UNUSED_PORT = 1
# The next packet gives an entry its usual time. TCP repeats a segment within two minutes.
_ENTRY_S = 130
_LABELS = {
    True: label_bits(*JUDGED_LABELS.values(), SEALED_LABEL),
    False: label_bits(CUT_LABEL),
}
# linux/sock_diag.h and inet_diag.h.
_NETLINK_SOCK_DIAG, _SOCK_DIAG_BY_FAMILY, _TCP_LISTEN = 4, 20, 10
_NO_COOKIE = b"\xff" * 8
_ANSWERS = {0: True, errno.ECONNREFUSED: False}


class LostEnds:
    """Acts in the network namespace where the object was created."""

    def __init__(self) -> None:
        self._kernel = NetlinkSocket(NETLINK_NETFILTER)
        self._sockets = NetlinkSocket(_NETLINK_SOCK_DIAG)
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="listeners")
        # The thread starts now, and so inherits the namespace.
        self._thread.submit(int)

    def close(self) -> None:
        """Closes the sockets, and ends the thread."""
        self._kernel.close()
        self._sockets.close()
        self._thread.shutdown(wait=False)

    async def listening(self, places: Collection[Place]) -> dict[Place, bool]:
        """Whether local pods accept connections there, as a kubelet's probe finds it out. A place
        without a clear answer is missing. Raises OSError."""
        if not places:
            return {}
        unused = {(address, _UNUSED_PORT) for address, _ in places}
        loop = asyncio.get_running_loop()
        found = await loop.run_in_executor(self._thread, _connect, {*places, *unused})
        return {each: found[each] for each in found if not found.get((each[0], _UNUSED_PORT))}

    def has_socket(self, own: Direction) -> bool:
        """Whether a program of this host has a connection from that source to that destination."""
        family = socket.AF_INET if len(own.source) == 4 else socket.AF_INET6
        ends = own.source_port, own.destination_port, own.source, own.destination
        payload = struct.pack("=BBxxI", family, own.protocol, 0xFFFFFFFF)
        payload += struct.pack(">HH16s16s4x", *ends) + _NO_COOKIE
        try:
            found = self._sockets.get(Request(_SOCK_DIAG_BY_FAMILY, 0, payload, "a socket"))
        except NetlinkError:
            # There is none, or the kernel lacks CONFIG_INET_TCP_DIAG.
            return False
        return found.payload[1] != _TCP_LISTEN

    def restore(self, connections: Mapping[Direction, bool]) -> None:
        """Creates entries, from client to server. Those that are not allowed are cut.

        Raises OSError.
        """
        requests = [conntrack.create(each, _LABELS[v], _ENTRY_S) for each, v in connections.items()]
        for failure in self._kernel.execute(requests):
            # conntrack needs more than the addresses for some protocols. Their clients begin again.
            if failure.error.errno not in (errno.EINVAL, errno.EOPNOTSUPP):
                raise failure.error

    def resets(self) -> int:
        """The counter of the table. Raises OSError."""
        request = Messages(TABLE).dump(Kind.GET_OBJECT, wire.text(2, RESET), big(3, 1))
        counter = wire.parse_attributes(self._kernel.get(request).payload, 4)[4]
        return int.from_bytes(wire.parse_attributes(counter)[2], "big")


def _connect(places: Collection[Place]) -> dict[Place, bool]:
    errors: dict[Place, int] = {}
    with ExitStack() as stack, selectors.DefaultSelector() as waiting:
        for place in places:
            address, port = place
            family = socket.AF_INET if len(address) == 4 else socket.AF_INET6
            probe = stack.enter_context(socket.socket(family))
            probe.setblocking(False)
            errors[place] = probe.connect_ex((socket.inet_ntop(family, address), port))
            if errors[place] == errno.EINPROGRESS:
                waiting.register(probe, selectors.EVENT_WRITE, (probe, place))
        end_s = time.monotonic() + _ANSWER_S
        while waiting.get_map() and (ready := waiting.select(end_s - time.monotonic())):
            for key, _ in ready:
                probe, place = key.data
                errors[place] = probe.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                waiting.unregister(probe)
    return {place: _ANSWERS[error] for place, error in errors.items() if error in _ANSWERS}
