"""Finds the groups of pods. A report of IGMP or MLD only says which sandbox to read."""

from __future__ import annotations

import contextlib
import socket
import struct
import sys
from collections.abc import Iterator
from pathlib import Path

from weave_model.groups import RANGES
from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkError, NetlinkSocket
from weave_router.core.attach.attachments import Record
from weave_router.core.attach.sandbox import kind_of
from weave_router.core.state import MAIN_TABLE, ROUTE_PROTOCOL
from weave_router.features.multicast.core import groups
from weave_router.features.multicast.core.rules import LOG_GROUP
from weave_router.kernel.netlink import links, routes
from weave_router.kernel.pods import containers, entry, namespace

# linux/netfilter/nfnetlink_log.h
_CONFIG = 4 << 8 | 1
_BIND = wire.u8(1, 1)
_NO_PAYLOAD = wire.attribute(2, struct.pack(">IBx", 0, 1))
_GATHER_50_MS = wire.attribute(4, struct.pack(">I", 5))
_IN_DEVICE, _PREFIX = 4, 10
# A pod decides how long its lists are. This holds more than 1,000 groups.
_READ_BYTES = 1 << 17
# With another protocol, a route would pass for that of a further interface.
_OURS = MAIN_TABLE, ROUTE_PROTOCOL
_ANY_GROUP = Prefix.parse("239.0.0.1")


class Reports(NetlinkSocket):
    """The log group of `core.rules`."""

    def __init__(self) -> None:
        super().__init__(NETLINK_NETFILTER)

    def listen(self) -> None:
        """Raises OSError if the kernel has no such log, or another program has the group."""
        payload = struct.pack(">BBH", 0, 0, LOG_GROUP) + _BIND + _NO_PAYLOAD + _GATHER_50_MS
        self.execute_all([wire.Request(_CONFIG, 0, payload, f"NFLOG group {LOG_GROUP}")])
        self._socket.setblocking(False)

    def read(self) -> Iterator[tuple[str, str]]:
        """The link and the prefix of some packets. Raises OSError if others were lost."""
        for message in self._receive():
            found = wire.parse_attributes(message.payload, 4)
            with contextlib.suppress(KeyError, OSError):
                link = socket.if_indextoname(int.from_bytes(found[_IN_DEVICE]))
                yield link, wire.read_text(found[_PREFIX])


def read(record: Record, before: groups.Member | None, most: int, mtu: int) -> groups.Member:
    """A pod with at most `most` groups. From now on it sends to groups within `mtu`, the smallest
    one of all pods. Not for the main thread.

    Raises OSError or DomainError.
    """
    with NetlinkSocket() as netlink:
        link = links.decode(netlink.get(links.get(record.link)))
    with entry.open_sandbox(record.attachment.netns_path, record.identity) as sandbox:
        # With several interfaces, a route would change the one that the pod sends from.
        if not record.is_separate:
            namespace.visit(sandbox, lambda: _leave_room(record, link.peer_index, mtu))
        joined = namespace.visit(sandbox, lambda: list(_joined(str(link.peer_index).encode())))
    return groups.member(record.link, link.index, record.attachment.addresses, joined, before, most)


def _leave_room(record: Record, index: int, mtu: int) -> None:
    """No sender learns an MTU for a group, and nodes cannot always fragment its packets.

    IPv6 takes the smallest one (RFC 3542 section 11.1), which also leaves room for VXLAN over IPv6.
    Refusals do not count: a pod may have changed its network, and still has its groups.
    """
    with NetlinkSocket() as netlink:
        if record.attachment.has_family(Family.IPV6):
            netlink.execute([containers.to_ipv6_groups(index, kind_of(record.key))])
        with contextlib.suppress(NetlinkError):
            hop = routes.decode_group_hop(netlink.get(routes.get(_ANY_GROUP)))
            wanted = mtu if mtu < record.mtu else 0
            if hop.index == index and hop.mtu != wanted:
                added = routes.with_locked_mtu(index, RANGES[Family.IPV4], mtu, *_OURS)
                removed = routes.without_locked_mtu(index, RANGES[Family.IPV4], *_OURS)
                netlink.execute([removed, added] if wanted else [removed])


def _joined(index: bytes) -> Iterator[Prefix]:
    device = b""
    for line in _lines("igmp"):
        if not line.startswith(b"\t"):
            device = line.split()[0]
        elif device == index:
            yield Prefix.from_bytes(int(line.split()[0], 16).to_bytes(4, sys.byteorder), 32)
    for device, _, group, *_ in map(bytes.split, _lines("igmp6")):
        if device == index:
            yield Prefix.from_bytes(bytes.fromhex(group.decode()), 128)


def _lines(name: str) -> list[bytes]:
    try:
        with Path("/proc/thread-self/net", name).open("rb") as file:
            return file.readlines(_READ_BYTES)
    except FileNotFoundError:
        return []
