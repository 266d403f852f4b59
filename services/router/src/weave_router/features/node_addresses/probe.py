"""Finds out whether a host answers at an address on the underlay."""

from __future__ import annotations

import asyncio
import errno
import socket
import struct
from collections.abc import Sequence

from weave_model.prefix import Family, Prefix, format_address
from weave_router.core.rules.closed_ports import MESH_PORT
from weave_router.features.node_addresses.core.reach import Answer
from weave_router.features.node_addresses.core.rules import PROBE_MARK

# The kernel repeats a lost SYN after a second.
_WAIT_S = 1.5
_KUBELET_PORT = 10250
# The socket's family, the option that reports ICMP errors, and the place of their sender's address
# behind struct sock_extended_err.
_OF_FAMILY = {
    Family.IPV4: (socket.AF_INET, (socket.IPPROTO_IP, socket.IP_RECVERR), slice(20, 24)),
    Family.IPV6: (socket.AF_INET6, (socket.IPPROTO_IPV6, socket.IPV6_RECVERR), slice(24, 40)),
}
_RESET_AT_CLOSE = struct.pack("=ii", 1, 0)


async def probe(address: Prefix, api_ports: Sequence[int]) -> Answer:
    """Tries the port of the mesh, and then those that a firewall may open instead of it."""
    answers = [await _connect(address, MESH_PORT)]
    if answers != [Answer.NODE]:
        answers += await asyncio.gather(
            *(_connect(address, p) for p in (_KUBELET_PORT, *api_ports))
        )
    return next(answer for answer in Answer if answer in answers)


async def _connect(address: Prefix, port: int) -> Answer:
    family, reports_errors, sender_at = _OF_FAMILY[address.family]
    place = format_address(address.family, address.address), port
    with socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as mouth:
        mouth.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, PROBE_MARK)
        mouth.setsockopt(*reports_errors, 1)
        # A reset comes in the place of the last ACK, so the server logs no broken connection.
        mouth.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
        mouth.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_AT_CLOSE)
        try:
            async with asyncio.timeout(_WAIT_S):
                await asyncio.get_running_loop().sock_connect(mouth, place)
        except OSError as error:
            try:
                _, ((_, _, report),), _, _ = mouth.recvmsg(0, 256, socket.MSG_ERRQUEUE)
            except BlockingIOError:
                return Answer.REFUSAL if error.errno == errno.ECONNREFUSED else Answer.NONE
            # A router on the way speaks for no host.
            return Answer.REFUSAL if report[sender_at] == address.to_bytes() else Answer.NONE
    return Answer.NODE
