"""Reads and changes the connections that the kernel tracks."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping

from weave_model.prefix import Prefix
from weave_netlink import conntrack, conntrack_search
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkSocket
from weave_netlink.wire import Request
from weave_router.core.rules.closed_ports import CLOSED_PORTS
from weave_router.core.rules.connections import (
    Connection,
    Masquerade,
    involves,
    is_between_pods,
    is_forbidden,
)
from weave_router.errors import KernelRefused
from weave_router.kernel import sysctl

_MESH_PORTS = conntrack_search.port_pattern(CLOSED_PORTS)


class TrackedConnections:
    """See `kernel.tracking`. It works in the network namespace where the object was created."""

    def __init__(self, own_addresses: Callable[[], Collection[Prefix]]) -> None:
        """`own_addresses` returns all addresses of the host."""
        self._own_addresses = own_addresses
        self._socket = NetlinkSocket(NETLINK_NETFILTER)
        self._lock = threading.Lock()

    def close(self) -> None:
        """Closes the socket."""
        self._socket.close()

    def remove(self, addresses: Collection[Prefix]) -> int:
        """See `Tracking`. The table is read once for all addresses."""
        involved = frozenset(addresses)
        wanted = {address.to_bytes() for address in involved}
        return self._remove(
            lambda data: not wanted.isdisjoint(conntrack_search.mentioned(data)),
            lambda connection: involves(connection, involved),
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

    def loosen(self, universes: Collection[Prefix]) -> int:
        """See `Tracking`."""
        return self._change(
            lambda _: True,
            lambda connection: is_between_pods(connection, universes),
            conntrack.loosen,
        )

    def begun(self) -> Mapping[Prefix, int]:
        """See `Tracking`."""
        found = self._count(conntrack_search.beginners)
        return {Prefix.from_bytes(raw, len(raw) * 8): number for raw, number in found.items()}

    def mentioned(self) -> set[bytes]:
        """See `Tracking`."""
        return set(self._count(conntrack_search.mentioned))

    def _count(self, search: Callable[[bytes], Collection[bytes]]) -> Counter[bytes]:
        found: Counter[bytes] = Counter()

        def count(datagram: bytes) -> bool:
            found.update(search(datagram))
            return False

        with self._lock:
            try:
                for _ in self._socket.skim(conntrack.dump(), count):
                    pass
            except OSError as error:
                raise _no_access(error) from error
        return found

    def remove_excess(self, excess: Mapping[Prefix, int], most: int) -> int:
        """See `Tracking`."""
        left = {address.to_bytes(): count for address, count in excess.items()}
        room = most

        def matters(datagram: bytes) -> bool:
            return room > 0 and any(left.get(raw) for raw in conntrack_search.beginners(datagram))

        def is_meant(connection: Connection) -> bool:
            nonlocal room
            raw = connection.source.to_bytes()
            if room <= 0 or not left.get(raw):
                return False
            left[raw] -= 1
            room -= 1
            return True

        return self._remove(matters, is_meant)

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
        with self._lock:
            try:
                found = [
                    change(entry, each) for entry, each in self._read(matters) if is_meant(each)
                ]
                failures = self._socket.execute(found)
            except OSError as error:
                raise _no_access(error) from error
        if failures:
            raise KernelRefused(
                f"{len(failures)} of {len(found)} connections cannot be changed: "
                f"{failures[0].error}"
            )
        return len(found)

    def _read(
        self, matters: Callable[[bytes], bool]
    ) -> Iterator[tuple[conntrack.Entry, Connection]]:
        for message in self._socket.skim(conntrack.dump(), matters):
            if matters(message.payload) and (entry := conntrack.decode(message.payload)):
                there, back, _ = entry
                ends = there.source, there.destination, back.source, back.destination
                hosts = (Prefix.from_bytes(raw, len(raw) * 8) for raw in ends)
                port = back.source_port
                yield entry, Connection(*hosts, protocol=back.protocol, reply_source_port=port)


def _no_access(error: OSError) -> KernelRefused:
    return KernelRefused(f"no access to connection tracking: {error}")


def _between(source: bytes, target: bytes) -> Connection:
    near, far = (Prefix.from_bytes(raw, len(raw) * 8) for raw in (source, target))
    return Connection(near, far, far, near)
