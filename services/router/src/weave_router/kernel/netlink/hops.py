"""Asks the kernel where it would send a packet."""

from __future__ import annotations

import errno
import struct

from weave_model.prefix import Prefix
from weave_netlink import wire
from weave_netlink.addresses import AF
from weave_netlink.socket import NetlinkError, NetlinkSocket
from weave_netlink.wire import Request
from weave_router.core import naming
from weave_router.core.attach.view import Hop
from weave_router.kernel.netlink import links, neighbours, routes

_RTMSG = struct.Struct("=BBBBBBBBI")
_RTA_DST = 1
_RTA_SRC = 2
_RTA_IIF = 3
_RTA_OIF = 4
_RTA_GATEWAY = 5
_RTA_MARK = 16
# The kernel reports a decision against a packet as an error.
_REFUSALS = {
    errno.ENETUNREACH: "there is no route",
    errno.EHOSTUNREACH: "a route says that the address is unreachable",
    errno.EACCES: "a route prohibits the packet",
    errno.EINVAL: "a blackhole route or the reverse path filter (rp_filter) drops the packet",
    errno.EXDEV: "the reverse path filter (rp_filter) drops the packet",
}


def next_hop(
    socket: NetlinkSocket,
    destination: Prefix,
    source: Prefix | None = None,
    index: int = 0,
    mark: int = 0,
) -> Hop:
    """The decision about a packet of a program in the namespace of the socket.

    Without `source` the kernel chooses one. With `index` the packet arrives from this device.
    """
    lengths = destination.length, source.length if source else 0
    payload = _RTMSG.pack(AF[destination.family], *lengths, 0, 0, 0, 0, 0, 0)
    payload += wire.attribute(_RTA_DST, destination.to_bytes())
    if source:
        payload += wire.attribute(_RTA_SRC, source.to_bytes())
    if index:
        payload += wire.u32(_RTA_IIF, index)
    if mark:
        payload += wire.u32(_RTA_MARK, mark)
    request = Request(routes.RTM_GETROUTE, 0, payload, f"route to {destination}")
    try:
        answer = socket.get(request)
        attributes = wire.parse_attributes(answer.payload, _RTMSG.size)
        device = wire.read_u32(attributes[_RTA_OIF])
        name = links.decode(socket.get(links.get_by_index(device))).name
    except NetlinkError as error:
        return Hop(refusal=_REFUSALS.get(error.errno or 0, str(error.strerror)))
    raw = attributes.get(_RTA_GATEWAY)
    gateway = Prefix.from_bytes(raw, len(raw) * 8) if raw else None
    if name == naming.BRIDGE and gateway in naming.NOWHERE.values():
        return Hop(refusal=_REFUSALS[errno.EHOSTUNREACH])
    mac = _mac(socket, gateway or destination, device)
    return Hop(name, gateway, routes.decode_source(answer), mac)


def _mac(socket: NetlinkSocket, address: Prefix, device: int) -> bytes:
    try:
        return neighbours.decode_mac(socket.get(neighbours.get_neighbour(address, device)))
    except NetlinkError:
        return b""
