"""Reads tracked connections, and marks those that policies forbid. The table drops their packets.

Deleting an entry is not enough: the next packet of the other end would open a new connection, in
the direction that no policy forbids.
"""

from __future__ import annotations

import errno
import re
from collections.abc import Callable, Collection, Container, Iterable, Iterator
from dataclasses import dataclass, replace

from weave_model import trials
from weave_model.prefix import Prefix
from weave_netlink import conntrack
from weave_netlink.conntrack import Ends, Group, GroupReader
from weave_netlink.listener import Listener, Overrun
from weave_netlink.nftables import Messages
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkError, NetlinkSocket
from weave_netlink.transactions import TransactionSocket
from weave_netlink.wire import Request
from weave_npc.core.verdicts.observation import Place
from weave_npc.core.verdicts.verdict import Flow
from weave_npc.kernel.expressions import (
    CUT_LABEL,
    JUDGED_LABELS,
    PROTOCOLS,
    SEALED_LABEL,
    label_bits,
)
from weave_policy.policy import Direction

_PROTOCOL_NAMES = {number: protocol for protocol, number in PROTOCOLS.items()}
_CUT, _JUDGED = label_bits(CUT_LABEL), label_bits(*JUDGED_LABELS.values(), SEALED_LABEL)
_SIGNAL = Messages("weave-npc-cut")
# Connections are marked while more are read.
_PART = 2000
# linux/netfilter/nfnetlink_compat.h: NF_NETLINK_CONNTRACK_NEW.
_NEW_GROUP = 1
# How often the events that wait are read at most. Each time there are up to 256.
_READS = 16
# Above this number of addresses, all entries are read instead of searched for each address.
_MOST_SEARCHED = 200
# A pattern that is nowhere.
_NOTHING = b"(?!)"


@dataclass(frozen=True, slots=True)
class Alike:
    """Tracked connections that differ only by the client's port. `is_cut`: their packets
    are dropped."""

    flow: Flow
    is_cut: bool
    group: Group
    # Only known of new connections.
    is_unanswered: bool = False

    @property
    def count(self) -> int:
        """The number of connections."""
        return len(self.group.handles)

    @property
    def is_trial(self) -> bool:
        """Whether a router has begun them as a test."""
        return _has(self.group.labels, label_bits(trials.LABEL))

    def is_judged(self, local: Container[Prefix]) -> bool:
        """Whether the fallback knows that the policies of these addresses have seen them."""
        ends = {Direction.EGRESS: self.flow.source, Direction.INGRESS: self.flow.destination}
        needed = [JUDGED_LABELS[direction] for direction, end in ends.items() if end in local]
        needed += [SEALED_LABEL] if needed else []
        return all(_has(self.group.labels, label_bits(each)) for each in needed)

    @property
    def reverse(self) -> Flow | None:
        """The other way round, if the kernel does not know which end has opened it."""
        return _flow(self.group.reverse) if self.group.reverse else None

    @property
    def volume(self) -> int:
        """Their bytes in both directions. 0: the kernel does not count them."""
        return sum(self.group.volumes)

    @property
    def service(self) -> Place | None:
        """The address and port that the source asked for, if another end answers."""
        ends = self.group.ends
        if (ends.asked, ends.asked_port) == (ends.destination, ends.port):
            return None
        return Place(_address(ends.asked), ends.asked_port)


class Connections:
    """The connections of the network namespace where the object was created. One thread may read
    while another marks."""

    def __init__(self) -> None:
        self._reader = NetlinkSocket(NETLINK_NETFILTER)
        self._marker = TransactionSocket()

    def close(self) -> None:
        """Closes the sockets."""
        self._reader.close()
        self._marker.close()

    def involving(self, addresses: Collection[Prefix]) -> Iterator[list[Alike]]:
        """The connections that begin or end at one of these addresses, part by part.

        Raises OSError.
        """
        for octets in {address.family.octets for address in addresses}:
            wanted = {each.to_bytes() for each in addresses if each.family.octets == octets}

            reader, mentions = GroupReader(_matters(wanted)), _mentions(wanted)
            # A table can be large: most datagrams are only searched, not read.
            for datagram in self._reader.datagrams(conntrack.dump(octets), mentions):
                reader.read(datagram, mentions)
                if reader.count >= _PART:
                    yield list(map(_alike, reader.take()))
            yield list(map(_alike, reader.take()))

    def mark(self, cut: Collection[Alike], healed: Iterable[Alike]) -> None:
        """Cuts connections, and lets others continue. Raises OSError."""
        requests = conntrack.set_labels((each.group for each in cut), _CUT, _CUT)
        requests += conntrack.set_labels((each.group for each in healed), _CUT, bytes(len(_CUT)))
        errors = []
        for failure in self._marker.execute(requests):
            is_without_room = failure.error.errno == errno.ENOSPC
            errors += self._cut_copy(failure.request) if is_without_room else [failure.error]
        if cut:
            # The kernel does not tell the router about labels, but about changes of nftables. Then
            # its fast path forgets all connections (docs/adr/0022). This change leaves nothing.
            self._marker.commit([_SIGNAL.table(), _SIGNAL.delete_table()])
        if errors:
            raise errors[0]

    def adopt(self, allowed: Iterable[Alike], unclear: Iterable[Alike]) -> None:
        """Settles connections that began without the table. Raises OSError.

        Unclear ones lose their entries. Then the table reports their next segments.
        """
        labels = conntrack.set_labels((each.group for each in allowed), _JUDGED, _JUDGED)
        # A copy could disturb an allowed connection.
        requests = [each._replace(tolerated=(errno.ENOENT, errno.ENOSPC)) for each in labels]
        self._marker.execute_all(requests + conntrack.remove_groups(e.group for e in unclear))

    def _cut_copy(self, refused: Request) -> list[NetlinkError]:
        """An entry that began without npc's table has no room for labels, but a copy of it has."""
        try:
            entry = conntrack.decode(self._marker.get(conntrack.get(refused)).payload)
        except NetlinkError as error:
            return [] if error.errno == errno.ENOENT else [error]
        requests = conntrack.replace_with_labels(entry, _CUT) if entry else []
        return [failure.error for failure in self._marker.execute(requests)]


class NewConnections:
    """The connections that begin from now on, in the network namespace of the creating thread.

    Never blocks. Needs CAP_NET_ADMIN.
    """

    def __init__(self) -> None:
        self._listener = Listener(NETLINK_NETFILTER, _NEW_GROUP)
        self._reader = NetlinkSocket(NETLINK_NETFILTER)

    def close(self) -> None:
        """Closes the sockets. Then the kernel reports no new connections any more."""
        self._listener.close()
        self._reader.close()

    def involving(self, addresses: Collection[Prefix], limit: int) -> tuple[list[Alike], int]:
        """Those since the last call that begin or end at one of these addresses.

        There are at most `limit` groups. The second value is the least number of connections that
        are left out.
        """
        wanted = {address.to_bytes() for address in addresses}
        reader = GroupReader(_matters(wanted), limit)
        # For many addresses and short messages this is much faster than `_mentions`.
        pattern = b"|".join(map(re.escape, sorted(wanted))) or _NOTHING
        mentions = re.compile(pattern, re.DOTALL).search
        lost = 0
        try:
            for _ in range(_READS):
                for datagram in self._listener.datagrams():
                    reader.read(datagram, mentions)
                if self._listener.is_drained:
                    break
        except Overrun:
            lost = 1
        return list(map(self._as_it_is_now, reader.take())), reader.left_out + lost

    def _as_it_is_now(self, group: Group) -> Alike:
        try:
            entry = conntrack.decode(self._reader.get(conntrack.get_first(group)).payload)
        except NetlinkError:
            # It has ended, whereas one without an answer stays for many seconds.
            entry = None
        return replace(
            _alike(group), is_unanswered=bool(entry and not conntrack.is_answered(entry))
        )


def _mentions(wanted: Collection[bytes]) -> Callable[[bytes], bool]:
    """Whether data may contain one of these addresses."""
    if len(wanted) > _MOST_SEARCHED:
        return bool

    def mentions(data: bytes) -> bool:
        for address in wanted:  # noqa: SIM110 - `any` takes three times as long
            if address in data:
                return True
        return False

    return mentions


def _matters(wanted: Collection[bytes]) -> Callable[[Ends], bool]:
    """Whether a connection begins or ends at one of these addresses."""
    return lambda ends: ends.source in wanted or ends.destination in wanted


def _alike(group: Group) -> Alike:
    return Alike(_flow(group.ends), _has(group.labels, _CUT), group)


def _has(labels: bytes, label: bytes) -> bool:
    # The first byte has the first labels, whatever the length is.
    return bool(int.from_bytes(labels, "little") & int.from_bytes(label, "little"))


def _flow(ends: Ends) -> Flow:
    source, destination = map(_address, (ends.source, ends.destination))
    protocol = _PROTOCOL_NAMES.get(ends.protocol)
    return Flow(source, destination, protocol, ends.port if protocol else 0, is_running=True)


def _address(address: bytes) -> Prefix:
    return Prefix.from_bytes(address, len(address) * 8)
