"""Decides which kernel events concern the router. Pure functions of netlink messages.

The router's own changes also come back as events. These have the port of the socket that made them.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Container, Iterable, Mapping
from dataclasses import dataclass, field

from weave_model.prefix import Prefix
from weave_netlink import addresses
from weave_netlink.wire import Message
from weave_router.core import naming
from weave_router.core.state import EGRESS_PROTOCOL, MAIN_TABLE, ROUTE_PROTOCOL, Link
from weave_router.kernel.event_source import Concern
from weave_router.kernel.host.own_entries import OwnEntries
from weave_router.kernel.netlink import links, neighbours, netconf, queues, routes, rules

# Multicast groups of NETLINK_ROUTE (linux/rtnetlink.h), as bits of a bind mask.
ROUTE_GROUPS = sum(1 << (group - 1) for group in (1, 3, 4, 5, 7, 8, 9, 11, 19, 24, 25))
SANDBOX_GROUPS = sum(1 << (group - 1) for group in (1, 3, 5, 7, 8, 9, 11, 19))

_LINK_EVENTS = {links.RTM_NEWLINK, links.RTM_DELLINK}
_ADDRESS_EVENTS = {addresses.RTM_NEWADDR, addresses.RTM_DELADDR}
_ROUTE_EVENTS = {routes.RTM_NEWROUTE, routes.RTM_DELROUTE}
_RULE_EVENTS = {rules.RTM_NEWRULE, rules.RTM_DELRULE}
_NEIGHBOUR_EVENTS = {neighbours.RTM_NEWNEIGH, neighbours.RTM_DELNEIGH}
_QUEUE_EVENTS = {
    queues.RTM_NEWQDISC,
    queues.RTM_DELQDISC,
    queues.RTM_NEWTFILTER,
    queues.RTM_DELTFILTER,
}

_BITS_IN_BYTE = 8
# struct rtmsg: rtm_dst_len, rtm_table, rtm_protocol; struct ndmsg: ndm_ifindex; struct ifaddrmsg:
# ifa_index.
_ROUTE_LENGTH_OFFSET = 1
_ROUTE_TABLE_OFFSET = 4
_ROUTE_PROTOCOL_OFFSET = 5
_INDEX = struct.Struct("=i")
_INDEX_OFFSET = 4


@dataclass(slots=True)
class RouteEvents:
    """Evaluates events of NETLINK_ROUTE. `own_ports`: the sockets whose changes are ours."""

    own_ports: frozenset[int]
    # The index of each of our devices by name, as last read.
    indexes: Callable[[], Mapping[str, int]]
    # The desired properties of one of our devices. None: the device is unknown.
    expected: Callable[[str], Link | None]
    # The address ranges of pods.
    ranges: Callable[[], Iterable[Prefix]] = tuple
    own_entries: OwnEntries = field(default_factory=OwnEntries)
    # Pods' links that were reported with unexpected properties, as last seen. None: removed.
    _suspects: dict[str, Link | None] = field(default_factory=dict)
    # Pods' links that had another event, such as a removed address.
    _touched: set[str] = field(default_factory=set)

    def is_in_doubt(self, is_busy: Callable[[str], bool] = lambda _: False) -> bool:
        """Whether a pod's link that was reported with PORT still differs from the expected one.

        Forgets all but the busy ones. During an attach or detach a link has other states, but in
        the end it is as expected.
        """
        busy = set(filter(is_busy, {*self._suspects, *self._touched}))
        suspects = {name: self._suspects.pop(name) for name in self._suspects.keys() - busy}
        touched, self._touched = self._touched - busy, self._touched & busy
        return any(self.expected(name) != link for name, link in suspects.items()) or any(
            self.expected(name) is not None for name in touched
        )

    def judge(self, messages: Iterable[Message]) -> Concern:
        """What these events require."""
        concern = Concern.NOTHING
        # A copy, because attaches change the original in other threads.
        known = dict(self.indexes())
        # It also has the uplinks of direct paths.
        devices = {index: name for name, index in known.items() if _is_own_name(name)}
        for message in messages:
            if message.port not in self.own_ports:
                concern |= self._judge_one(message, devices)
        return concern

    def _judge_one(self, message: Message, devices: Mapping[int, str]) -> Concern:
        kind = message.kind
        if kind in _LINK_EVENTS:
            return self._judge_link(message, devices)
        if kind in _ADDRESS_EVENTS:
            name = devices.get(_index(message))
            return Concern.UPLINKS if name is None else self._judge_part(name)
        if kind in _ROUTE_EVENTS:
            return self._judge_route(message)
        if kind in _NEIGHBOUR_EVENTS:
            name = devices.get(_index(message))
            if name is None or self.own_entries.take(message, devices):
                return Concern.NOTHING
            return self._judge_part(name)
        if kind == netconf.RTM_NEWNETCONF:
            index = netconf.index(message)
            is_ours = index == netconf.ALL_DEVICES or index in devices
            return Concern.STATE if is_ours else Concern.NOTHING
        if kind in _RULE_EVENTS:
            return Concern.STATE | Concern.UPLINKS | Concern.OVERLAPS
        return Concern.QUEUES if kind in _QUEUE_EVENTS else Concern.NOTHING

    def _judge_route(self, message: Message) -> Concern:
        if message.payload[_ROUTE_PROTOCOL_OFFSET] == ROUTE_PROTOCOL:
            return Concern.STATE
        ranges = self.ranges()
        length, table = message.payload[_ROUTE_LENGTH_OFFSET], message.payload[_ROUTE_TABLE_OFFSET]
        if not length and table != MAIN_TABLE:
            # A policy rule may send packets of pods there.
            return Concern.STATE | Concern.UPLINKS | Concern.OVERLAPS
        # A host may have very many changing routes, so only a few are decoded.
        has_first_byte = any(each.to_bytes()[:1] in message.payload for each in ranges)
        if length and (has_first_byte or length < _BITS_IN_BYTE):
            found = routes.decode(message)
            if found is not None and found.table == routes.LOCAL_TABLE:
                return Concern.NOTHING
            if found is not None and any(each.overlaps(found.destination) for each in ranges):
                # It may have replaced one of ours, which the kernel does not report. A wider route
                # counts too, because a policy rule can put it before ours.
                return Concern.STATE | Concern.UPLINKS | Concern.OVERLAPS
        is_ours = message.payload[_ROUTE_PROTOCOL_OFFSET] == EGRESS_PROTOCOL
        return Concern.STATE if is_ours else Concern.UPLINKS

    def _judge_part(self, name: str) -> Concern:
        """An address or a neighbour of one of our devices. The kernel
        removes them with the device."""
        if not name.startswith(naming.POD_LINK_PREFIX):
            return Concern.STATE
        self._touched.add(name)
        return Concern.PORT

    def _judge_link(self, message: Message, devices: Container[int]) -> Concern:
        found = links.decode(message)
        is_ours = found.index in devices or _is_own_name(found.name)
        if not is_ours:
            is_intruder = found.group in (naming.POD_GROUP, naming.TUNNEL_GROUP)
            return Concern.UPLINKS | (Concern.STATE if is_intruder else Concern.NOTHING)
        # The kernel often reports an unchanged device, because of its carrier, queues or peers.
        is_right = found.link is not None and self.expected(found.name) == found.link
        is_there = message.kind == links.RTM_NEWLINK
        if is_there and is_right:
            self._suspects.pop(found.name, None)
            return Concern.NOTHING
        if not found.name.startswith(naming.POD_LINK_PREFIX):
            return Concern.STATE
        # Changes of a new link are reported without the port of the socket that requested them.
        self._suspects[found.name] = found.link if is_there else None
        return Concern.PORT


def _index(message: Message) -> int:
    return int(_INDEX.unpack_from(message.payload, _INDEX_OFFSET)[0])


def _is_own_name(name: str) -> bool:
    return naming.is_own_device(name) or name.startswith(naming.POD_LINK_PREFIX)
