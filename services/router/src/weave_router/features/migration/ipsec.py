"""The IPsec state of Weave Net's encrypted fastdp. pyroute2 has no XFRM (linux/xfrm.h)."""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Iterator

from weave_netlink import wire
from weave_netlink.socket import NetlinkSocket
from weave_netlink.wire import Request
from weave_router.kernel.firewall.old_rules import IPSEC_MARK

_NETLINK_XFRM = 6
_DELETE_STATE, _GET_STATE, _DELETE_POLICY, _GET_POLICY = 0x11, 0x12, 0x14, 0x15
_XFRMA_MARK = 21
# xfrm_userpolicy_info: destination, source, protocol, and index with direction.
_POLICY = struct.Struct("=16s16s12xB111x5s7x")
_POLICY_ID = struct.Struct("=56x5s3x")
# xfrm_usersa_info: destination, SPI, protocol, source, reqid, family, mode.
_STATE = struct.Struct("=56x16s4sB3x16s112xIHB")
_STATE_ID = struct.Struct("=16s4sHBx")
_TRANSPORT = 0


def remove() -> Iterator[str]:
    """Removes and names its policies, and the SAs between their hosts. Raises OSError."""
    try:
        kernel = NetlinkSocket(_NETLINK_XFRM)
    except OSError as error:
        if error.errno == errno.EPROTONOSUPPORT:
            return
        raise
    with kernel:
        policies = dict(_policies(kernel))
        # Only the policies identify the SAs, so they go last.
        for request in (*_states(kernel, set(policies.values())), *policies):
            kernel.execute_all([request])
            yield str(request.subject)


def _policies(kernel: NetlinkSocket) -> Iterator[tuple[Request, frozenset[bytes]]]:
    for message in kernel.dump(Request(_GET_POLICY, 0, b"")):
        target, source, protocol, place = _POLICY.unpack_from(message.payload)
        mark = wire.parse_attributes(message.payload, _POLICY.size).get(_XFRMA_MARK)
        if mark == IPSEC_MARK * 2 and protocol == socket.IPPROTO_UDP:
            body = _POLICY_ID.pack(place) + wire.attribute(_XFRMA_MARK, mark)
            name = f"IPsec policy to {socket.inet_ntoa(target[:4])}"
            yield Request(_DELETE_POLICY, 0, body, name), frozenset((source, target))


def _states(kernel: NetlinkSocket, pairs: set[frozenset[bytes]]) -> Iterator[Request]:
    for message in kernel.dump(Request(_GET_STATE, 0, b"")):
        target, spi, protocol, source, reqid, family, mode = _STATE.unpack_from(message.payload)
        # The SAs of an IKE daemon have a reqid.
        is_alike = (protocol, mode, reqid) == (socket.IPPROTO_ESP, _TRANSPORT, 0)
        if is_alike and frozenset((source, target)) in pairs:
            body = _STATE_ID.pack(target, spi, family, protocol)
            yield Request(_DELETE_STATE, 0, body, f"IPsec SA 0x{spi.hex()}")
