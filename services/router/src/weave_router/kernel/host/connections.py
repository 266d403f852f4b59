"""Reads and changes the connections that the kernel tracks."""

from __future__ import annotations

import contextlib
import errno
import functools
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator

from weave_model.host_ports import Forward
from weave_model.prefix import Prefix
from weave_netlink import conntrack, conntrack_search
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_netlink.wire import HEADER, Request
from weave_router.core.errors import KernelRefused
from weave_router.core.rules.census import Census, Holder, Pods, Stage
from weave_router.core.rules.closed_ports import CLOSED_PORTS
from weave_router.core.rules.connections import (
    Connection,
    Masquerade,
    involves,
    is_forbidden,
    is_misled,
    may_be_fast,
)
from weave_router.kernel import sysctl

_MESH_PORTS = conntrack_search.port_pattern(CLOSED_PORTS)
# linux/netfilter/nf_conntrack_common.h, and TIME_WAIT and CLOSE of nf_conntrack_tcp.h.
_SEEN_REPLY, _ASSURED = 2, 4
_CLOSED = (7, 8)
_ESTABLISHED = 3
_TIMEOUTS = "udp_timeout", "tcp_timeout_syn_sent", "tcp_timeout_syn_recv"
_RECENT_S = 2
# An entry stays for 120 s in TIME_WAIT, and a socket of Linux for 60 s.
_FORGOTTEN_S = 60


class TrackedConnections:
    """See `kernel.tracking`. It works in the network namespace where the object was created."""

    def __init__(self, own_addresses: Callable[[], Collection[Prefix]]) -> None:
        """`own_addresses` returns all addresses of the host."""
        self._own_addresses = own_addresses
        self._socket = NetlinkSocket(NETLINK_NETFILTER)
        self._remover = NetlinkSocket(NETLINK_NETFILTER)
        self._lock = threading.Lock()
        # When relaxed entries end whose full timeout has nearly passed. They are not prolonged.
        self._ends: dict[conntrack.Direction, float] = {}

    def close(self) -> None:
        """Closes the sockets."""
        self._remover.close()
        self._socket.close()

    def remove(self, addresses: Collection[Prefix]) -> int:
        """See `Tracking`. The table is read once for all addresses."""
        involved = frozenset(addresses)
        wanted = {address.to_bytes() for address in involved}
        return self._remove(
            lambda data: not wanted.isdisjoint(conntrack_search.mentioned(data)),
            lambda connection: involves(connection, involved),
        )

    def remove_if(self, sources: Collection[Prefix], is_meant: Callable[[Connection], bool]) -> int:
        """See `Tracking`."""
        wanted = {address.to_bytes() for address in sources}
        return self._remove(
            lambda data: not wanted.isdisjoint(conntrack_search.mentioned(data)),
            lambda connection: connection.source in sources and is_meant(connection),
        )

    def remove_forbidden(self, universes: Collection[Prefix], peers: Collection[Prefix]) -> int:
        """See `Tracking`."""
        return self._remove(
            lambda data: _MESH_PORTS.search(data) is not None,
            lambda connection: is_forbidden(connection, universes, peers),
        )

    def remove_unmasqueraded(self, masquerade: Masquerade) -> int:
        """See `Tracking`."""
        own = self._own_addresses()

        def matters(datagram: bytes) -> bool:
            ends = conntrack_search.untranslated(datagram)
            return any(masquerade.lacks(_between(*pair), own) for pair in ends)

        return self._remove(matters, lambda connection: masquerade.lacks(connection, own))

    def remove_misled(self, present: Collection[Forward], former: Collection[Forward]) -> int:
        """See `Tracking`."""
        ports = {each.host_port for each in (*present, *former) if each.protocol == "udp"}
        if not ports:
            return 0
        pattern, own = (
            conntrack_search.port_pattern(ports, conntrack.DESTINATION_PORT),
            self._own_addresses(),
        )
        return self._remove(
            lambda data: pattern.search(data) is not None,
            lambda connection: is_misled(connection, present, former, own),
        )

    def loosen(self, universes: Collection[Prefix]) -> int:
        """See `Tracking`."""
        return self._change(
            lambda _: True,
            lambda connection: may_be_fast(connection, universes),
            conntrack.loosen,
        )

    def prolong(self, universes: Collection[Prefix]) -> int:
        """See `Tracking`. Each entry is read again directly before, because it may have closed."""
        after_reset, full, *short = (
            int(sysctl.read(f"net/netfilter/nf_conntrack_tcp_timeout_{name}") or 0)
            for name in ("close", "established", "unacknowledged", "max_retrans")
        )
        is_short = range(after_reset + 1, max(short) + 1)
        if full <= max(short):
            # Nothing tells an idle entry from one at the end of its full timeout.
            return 0
        count, ends = 0, {}
        with self._turn():
            for datagram in self._socket.datagrams(conntrack.dump(), conntrack_search.has_liberal):
                for entry, left_s in _relaxed(datagram, range(is_short.start, 2 * is_short.stop)):
                    request, end = conntrack.set_timeout(entry, full), time.monotonic() + left_s
                    is_unchanged = abs(end - self._ends.get(entry.original, 0)) < _RECENT_S
                    if left_s not in is_short or is_unchanged:
                        ends[entry.original] = end
                    elif may_be_fast(_connection(entry), universes) and any(
                        _relaxed(self._read_again(request), is_short)
                    ):
                        self._remover.execute_all([request])
                        count += 1
            self._ends = ends
        return count

    def forget_sequences(self, universes: Collection[Prefix]) -> int:
        """See `Tracking`."""
        return self._change(
            conntrack_search.has_liberal,
            lambda connection: may_be_fast(connection, universes),
            conntrack.forget_sequences,
        )

    def mentioned(self) -> set[bytes]:
        """See `Tracking`."""
        found: set[bytes] = set()
        with self._turn():
            for datagram in self._datagrams():
                found |= conntrack_search.mentioned(datagram)
        return found

    def census(self, pods: Pods) -> Census:
        """See `Tracking`."""
        found, shares = Counter[tuple[Holder, Stage]](), _shares(pods)
        with self._turn():
            for datagram in self._datagrams():
                found.update(share for share, _ in shares(datagram))
        return found

    def remove_excess(self, pods: Pods, excess: Census) -> Counter[Stage]:
        """See `Tracking`. Entries go while the table is read, before they reach another stage.

        A new connection can take over an entry, even with its id. The kernel has no removal with a
        condition, so each entry is read again directly before it goes.
        """
        left, removed, shares = dict(excess), Counter[Stage](), _shares(pods)
        with self._turn():
            for datagram in self._datagrams():
                for share, place in shares(datagram):
                    if not left.get(share) or not (entry := conntrack.decode(datagram[place])):
                        continue
                    stage, removal = share[1], conntrack.remove(entry, "tracked connection")
                    if all(now <= stage for (_, now), _ in shares(self._read_again(removal))):
                        self._remover.execute_all([removal])
                        left[share] -= 1
                        removed[stage] += 1
        return removed

    def load(self) -> tuple[int, int]:
        """See `Tracking`."""
        return sysctl.tracking_load()

    def _remove(
        self, matters: Callable[[bytes], bool], is_meant: Callable[[Connection], bool]
    ) -> int:
        return self._change(matters, is_meant, conntrack.remove)

    def _change(
        self,
        matters: Callable[[bytes], bool],
        is_meant: Callable[[Connection], bool],
        change: Callable[[conntrack.Entry, Connection], Request],
    ) -> int:
        with self._turn():
            found = [change(entry, each) for entry, each in self._read(matters) if is_meant(each)]
            failures = self._socket.execute(found)
        if failures:
            raise KernelRefused(
                f"{len(failures)} of {len(found)} connections cannot be changed: "
                f"{failures[0].error}"
            )
        return len(found)

    @contextlib.contextmanager
    def _turn(self) -> Iterator[None]:
        with self._lock:
            try:
                yield
            except OSError as error:
                raise KernelRefused(f"no access to connection tracking: {error}") from error

    def _read_again(self, removal: Request) -> bytes:
        """The entry as the datagram of a dump. Empty: it has ended."""
        try:
            *header, payload = self._remover.get(conntrack.get(removal))
        except OSError as error:
            if error.errno == errno.ENOENT:
                return b""
            raise
        return HEADER.pack(HEADER.size + len(payload), *header) + payload

    def _datagrams(self) -> Iterator[bytes]:
        return self._socket.datagrams(conntrack.dump(), lambda _: True)

    def _read(
        self, matters: Callable[[bytes], bool]
    ) -> Iterator[tuple[conntrack.Entry, Connection]]:
        for message in self._socket.skim(conntrack.dump(), matters):
            if matters(message.payload) and (entry := conntrack.decode(message.payload)):
                yield entry, _connection(entry)


def _relaxed(datagram: bytes, seconds: range) -> Iterator[tuple[conntrack.Entry, int]]:
    """The established and relaxed entries with so many seconds left, each with that time."""
    for _, _, status, state, left_s, place in conntrack_search.summaries(datagram):
        if status & _ASSURED and state == _ESTABLISHED and left_s in seconds:
            payload = datagram[place]
            if conntrack_search.has_liberal(payload) and (entry := conntrack.decode(payload)):
                yield entry, left_s


def _connection(entry: conntrack.Entry) -> Connection:
    there, back, _ = entry
    ends = there.source, there.destination, back.source, back.destination
    return Connection(
        *(Prefix.from_bytes(raw, len(raw) * 8) for raw in ends),
        protocol=back.protocol,
        reply_source_port=back.source_port,
        destination_port=there.destination_port,
    )


def _shares(pods: Pods) -> Callable[[bytes], Iterator[tuple[tuple[Holder, Stage], slice]]]:
    """A function that finds holder, stage and place of each entry in a datagram."""
    is_pod = functools.lru_cache(maxsize=4096)(pods.is_pod)
    # Each packet gives an entry its full timeout again.
    timeouts = (sysctl.read(f"net/netfilter/nf_conntrack_{name}") or "0" for name in _TIMEOUTS)
    recent = {int(full) - age for full in timeouts for age in range(_RECENT_S + 1)}

    def shares(datagram: bytes) -> Iterator[tuple[tuple[Holder, Stage], slice]]:
        for source, answerer, status, state, left_s, place in conntrack_search.summaries(datagram):
            holder = pods.holder(source, answerer, is_from_pod=is_pod(source))
            yield (holder, _stage(status, state, left_s, recent)), place

    return shares


def _stage(status: int, tcp_state: int, left_s: int, recent: Collection[int]) -> Stage:
    if tcp_state in _CLOSED:
        return Stage.CLOSED if left_s > _FORGOTTEN_S else Stage.FORGOTTEN
    if status & _ASSURED:
        return Stage.LIVE
    if left_s in recent:
        return Stage.RECENT
    return Stage.EXCHANGED if status & _SEEN_REPLY else Stage.UNANSWERED


def _between(source: bytes, target: bytes) -> Connection:
    near, far = (Prefix.from_bytes(raw, len(raw) * 8) for raw in (source, target))
    return Connection(near, far, far, near)
