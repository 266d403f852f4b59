"""Devices: encodes their creation and changes, and decodes messages about them."""

from __future__ import annotations

import errno
import socket
import struct
from dataclasses import dataclass

from weave_netlink import wire
from weave_netlink.wire import Message, Request
from weave_router.core import naming
from weave_router.core.state import Intruder, Link, LinkKind
from weave_router.kernel.netlink import vxlan

RTM_NEWLINK = 16
RTM_DELLINK = 17
RTM_GETLINK = 18

_IFINFO = struct.Struct("=BxHiII")
_IFF_UP = 0x1
_IFF_LOOPBACK = 0x8
_IFF_RUNNING = 0x40
_IFF_NOARP = 0x80
_KINDS = frozenset(kind.value for kind in LinkKind)
_TUN = "tun"

_IFLA_ADDRESS = 1
_IFLA_IFNAME = 3
_IFLA_MTU = 4
_IFLA_LINK = 5
_IFLA_MASTER = 10
_IFLA_LINKINFO = 18
_IFLA_IFALIAS = 20
_IFLA_AF_SPEC = 26
_IFLA_GROUP = 27
_IFLA_NET_NS_FD = 28
_IFLA_EXT_MASK = 29
_IFLA_NUM_TX_QUEUES = 31
_IFLA_NUM_RX_QUEUES = 32
_IFLA_LINK_NETNSID = 37
_IFLA_TARGET_NETNSID = 46

_IFLA_INFO_KIND = 1
_IFLA_INFO_DATA = 2
_VETH_INFO_PEER = 1

_IFLA_INET6_ADDR_GEN_MODE = 8
_ADDR_GEN_NONE = 1

# Otherwise the kernel makes a queue for each CPU, and then waits until no CPU uses the
# superfluous ones. On a busy node this takes milliseconds.
_ONE_QUEUE = wire.u32(_IFLA_NUM_TX_QUEUES, 1) + wire.u32(_IFLA_NUM_RX_QUEUES, 1)

# Statistics make up most of a link message, and the router does not need them.
_SKIP_STATS = 1 << 3


@dataclass(frozen=True, slots=True)
class FoundLink:
    """A device as the kernel reports it. `link` is None for kinds that the router never creates."""

    index: int
    name: str
    kind: str
    mac: bytes
    mtu: int
    up: bool
    alias: str
    link: Link | None
    group: int = 0
    is_loopback: bool = False
    is_tun: bool = False
    # The other end of a veth pair: its index there, and the kernel's number of that namespace here.
    peer_index: int = 0
    peer_nsid: int | None = None
    # The index of its bridge.
    master: int = 0
    # It is up, and has a carrier if it needs one.
    is_running: bool = False


@dataclass(frozen=True, slots=True)
class VethPeer:
    """The sandbox end of a veth."""

    name: str
    mac: bytes
    mtu: int
    namespace_fd: int


def create(link: Link, peer: VethPeer | None = None) -> Request:
    """Creates a device in state down. `change` sets the properties that only an
    existing device can have."""
    info = wire.text(_IFLA_INFO_KIND, link.kind)
    if link.vxlan is not None:
        info += wire.nested(_IFLA_INFO_DATA, vxlan.encode(link.vxlan))
    if peer is not None:
        attributes = [
            wire.text(_IFLA_IFNAME, peer.name),
            wire.attribute(_IFLA_ADDRESS, peer.mac),
            wire.u32(_IFLA_MTU, peer.mtu),
            wire.u32(_IFLA_NET_NS_FD, peer.namespace_fd),
            _ONE_QUEUE,
        ]
        payload = _IFINFO.pack(0, 0, 0, 0, 0) + b"".join(attributes)
        info += wire.nested(_IFLA_INFO_DATA, wire.attribute(_VETH_INFO_PEER, payload))
    payload = b"".join(
        (
            _IFINFO.pack(0, 0, 0, _arp_flag(link), _IFF_NOARP),
            wire.text(_IFLA_IFNAME, link.name),
            wire.attribute(_IFLA_ADDRESS, link.mac) if link.mac else b"",
            wire.u32(_IFLA_MTU, link.mtu),
            wire.u32(_IFLA_GROUP, link.group),
            b"" if peer is None else _ONE_QUEUE,
            wire.nested(_IFLA_LINKINFO, info),
        )
    )
    return Request(RTM_NEWLINK, wire.NLM_F_CREATE | wire.NLM_F_EXCL, payload, link)


def change(link: Link, found: Link | None = None) -> list[Request]:
    """Requests that give an existing device all changeable properties of `link`.

    With `found`, only those that differ are written. The device comes up last, so that it does not
    create a link-local address.
    """
    attributes: list[bytes] = []
    if found is None or found.alias != link.alias:
        attributes.append(wire.attribute(_IFLA_IFALIAS, link.alias.encode()))
    if found is not None and found.mac != link.mac:
        attributes.append(wire.attribute(_IFLA_ADDRESS, link.mac))
    if found is not None and found.mtu != link.mtu:
        attributes.append(wire.u32(_IFLA_MTU, link.mtu))
    if found is not None and found.master != link.master:
        attributes.append(wire.u32(_IFLA_MASTER, 0))
    requests = []
    if attributes:
        requests.append(_set(link, b"".join(attributes)))
    if found is not None and found.vxlan != link.vxlan and link.vxlan is not None:
        info = wire.nested(_IFLA_INFO_DATA, vxlan.encode_source(link.vxlan))
        kind = wire.text(_IFLA_INFO_KIND, LinkKind.VXLAN)
        # In a separate request: the kernel refuses settings of VXLAN together with an MTU.
        requests.append(_set(link, wire.nested(_IFLA_LINKINFO, kind, info)))
    if found is not None and found.group != link.group:
        # In a separate request: if the named device is gone, kernels before 5.19 apply the whole
        # request to every device of the group.
        requests.append(_set(link, wire.u32(_IFLA_GROUP, link.group)))
    if link.addrgen_none and (found is None or not found.addrgen_none):
        mode = wire.nested(socket.AF_INET6, wire.u8(_IFLA_INET6_ADDR_GEN_MODE, _ADDR_GEN_NONE))
        # Without IPv6 in the kernel there is nothing to disable.
        requests.append(_set(link, wire.nested(_IFLA_AF_SPEC, mode), (errno.EAFNOSUPPORT,)))
    if found is not None and found.arp != link.arp:
        requests.append(_set(link, b"", flags=_arp_flag(link), changed=_IFF_NOARP))
    if link.up and (found is None or not found.up):
        requests.append(_set(link, b"", flags=_IFF_UP, changed=_IFF_UP))
    return requests


def bring_up(index: int, subject: object) -> Request:
    """Brings the device with this index up."""
    return Request(RTM_NEWLINK, 0, _IFINFO.pack(0, 0, index, _IFF_UP, _IFF_UP), subject)


def bring_down(index: int, subject: object) -> Request:
    """Brings the device with this index down."""
    return Request(RTM_NEWLINK, 0, _IFINFO.pack(0, 0, index, 0, _IFF_UP), subject)


def leave_group(intruder: Intruder) -> Request:
    """Moves a device into the default group. Succeeds if the device is already gone."""
    payload = _IFINFO.pack(0, 0, 0, 0, 0) + wire.text(_IFLA_IFNAME, intruder.link)
    payload += wire.u32(_IFLA_GROUP, 0)
    return Request(RTM_NEWLINK, 0, payload, intruder, (errno.ENODEV,))


def remove(name: str) -> Request:
    """Removes a device. Succeeds if it is already gone."""
    payload = _IFINFO.pack(0, 0, 0, 0, 0) + wire.text(_IFLA_IFNAME, name)
    return Request(RTM_DELLINK, 0, payload, f"link {name}", tolerated=(errno.ENODEV,))


def get(name: str) -> Request:
    """One device by name."""
    payload = _IFINFO.pack(0, 0, 0, 0, 0) + wire.u32(_IFLA_EXT_MASK, _SKIP_STATS)
    return Request(RTM_GETLINK, 0, payload + wire.text(_IFLA_IFNAME, name), f"link {name}")


def get_by_index(index: int) -> Request:
    """One device by its index."""
    payload = _IFINFO.pack(0, 0, index, 0, 0) + wire.u32(_IFLA_EXT_MASK, _SKIP_STATS)
    return Request(RTM_GETLINK, 0, payload, f"link {index}")


def dump(nsid: int | None = None) -> Request:
    """All devices. `nsid`: the kernel's number of another namespace."""
    payload = _IFINFO.pack(0, 0, 0, 0, 0) + wire.u32(_IFLA_EXT_MASK, _SKIP_STATS)
    if nsid is not None:
        payload += wire.u32(_IFLA_TARGET_NETNSID, nsid)
    return Request(RTM_GETLINK, 0, payload, "links")


def decode(message: Message) -> FoundLink:
    """The contents of a link message."""
    _, _, index, flags, _ = _IFINFO.unpack_from(message.payload)
    attributes = wire.parse_attributes(message.payload, _IFINFO.size)
    info = wire.parse_attributes(attributes.get(_IFLA_LINKINFO, b""))
    kind = wire.read_text(info.get(_IFLA_INFO_KIND, b""))
    name = wire.read_text(attributes.get(_IFLA_IFNAME, b""))
    is_tun = kind == _TUN
    if is_tun and naming.wireguard_round(name) is not None:
        # A process does the work of the kernel's WireGuard.
        kind = LinkKind.WIREGUARD
    mac = attributes.get(_IFLA_ADDRESS, b"")
    mtu = wire.read_u32(attributes[_IFLA_MTU]) if _IFLA_MTU in attributes else 0
    alias = wire.read_text(attributes.get(_IFLA_IFALIAS, b""))
    group = wire.read_u32(attributes[_IFLA_GROUP]) if _IFLA_GROUP in attributes else 0
    link = None
    if kind in _KINDS:
        is_vxlan = kind == LinkKind.VXLAN
        link = Link(
            name=name,
            kind=LinkKind(kind),
            mac=mac,
            mtu=mtu,
            up=bool(flags & _IFF_UP),
            alias=alias,
            vxlan=vxlan.decode(info.get(_IFLA_INFO_DATA, b"")) if is_vxlan else None,
            addrgen_none=_is_addrgen_none(attributes.get(_IFLA_AF_SPEC, b"")),
            master=_IFLA_MASTER in attributes,
            group=group,
            arp=not flags & _IFF_NOARP,
            is_tun=is_tun,
        )
    nsid = attributes.get(_IFLA_LINK_NETNSID)
    peer = attributes.get(_IFLA_LINK)
    return FoundLink(
        index=index,
        name=name,
        kind=kind,
        mac=mac,
        mtu=mtu,
        up=bool(flags & _IFF_UP),
        alias=alias,
        link=link,
        group=group,
        is_loopback=bool(flags & _IFF_LOOPBACK),
        is_running=bool(flags & _IFF_RUNNING),
        is_tun=is_tun,
        peer_index=wire.read_u32(peer) if peer else 0,
        peer_nsid=wire.read_u32(nsid) if nsid else None,
        master=wire.read_u32(attributes[_IFLA_MASTER]) if _IFLA_MASTER in attributes else 0,
    )


def _set(
    link: Link,
    attributes: bytes,
    tolerated: tuple[int, ...] = (),
    *,
    flags: int = 0,
    changed: int = 0,
) -> Request:
    head = _IFINFO.pack(0, 0, 0, flags, changed)
    payload = head + wire.text(_IFLA_IFNAME, link.name) + attributes
    return Request(RTM_NEWLINK, 0, payload, link, tolerated)


def _arp_flag(link: Link) -> int:
    return 0 if link.arp else _IFF_NOARP


def _is_addrgen_none(af_spec: bytes) -> bool:
    inet6 = wire.parse_attributes(af_spec).get(socket.AF_INET6)
    if inet6 is None:
        return True
    mode = wire.parse_attributes(inet6).get(_IFLA_INET6_ADDR_GEN_MODE)
    return mode is None or mode[0] == _ADDR_GEN_NONE
