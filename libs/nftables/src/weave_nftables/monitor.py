"""Reads and decodes the events of nf_tables, as `nft monitor` does.

Each socket gets all changes of all programs, and kube-proxy makes many. So a process has one
monitor, which searches the datagrams for the names of its tables and decodes little else.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Container, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import NamedTuple, Self

from weave_netlink import wire
from weave_netlink.listener import Listener, Overrun
from weave_netlink.nftables import SUBSYSTEM, Kind
from weave_netlink.socket import NETLINK_NETFILTER
from weave_runtime.tasks.readers import keep_reading

# Stands for the writer's port if events were lost.
LOST = -1
# NFNLGRP_NFTABLES, as a bit of a bind mask.
GROUPS = 1 << (7 - 1)

_FAMILIES = {1: "inet", 2: "ip", 3: "arp", 5: "netdev", 7: "bridge", 10: "ip6"}
# struct nfgenmsg begins with the family. The first attribute after it names the table.
_NFGENMSG_BYTES = 4
_TABLE, _RULE_CHAIN, _CHAIN_NAME, _CHAIN_HOOK = 1, 2, 3, 4
_CHAINS, _RULES = (Kind.NEW_CHAIN, Kind.DELETE_CHAIN), (Kind.NEW_RULE, Kind.DELETE_RULE)

# Takes the datagrams of one read. None: some were lost.
_Subscriber = Callable[[list[bytes] | None], None]


class Event(NamedTuple):
    """One change of a table or of an object in it."""

    kind: Kind
    # As nft writes it, such as "ip6".
    family: str
    table: str
    # Of a chain or a rule. Otherwise empty.
    chain: str
    # Only a chain can have one.
    has_hook: bool
    # The netlink port of the socket that made the change.
    port: int
    payload: bytes


class Monitor:
    """Listens in the network namespace of the creating thread, and belongs to one event loop.

    It reads from `start` to `close`, or in a `with` block. Callbacks must not block or raise.
    """

    def __init__(self, listener: Listener | None = None) -> None:
        self._listener = listener or Listener(NETLINK_NETFILTER, GROUPS)
        self._subscribers: list[_Subscriber] = []
        self._is_congested = False
        self._is_reading = False

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def start(self) -> None:
        """Begins to read in the running event loop."""
        keep_reading(self._listener.fileno(), self.poll)
        self._is_reading = True

    def close(self) -> None:
        """Closes the socket. Idempotent."""
        if self._is_reading:
            self._is_reading = False
            asyncio.get_running_loop().remove_reader(self._listener.fileno())
        self._listener.close()

    def watch(
        self,
        tables: Collection[str],
        on_change: Callable[[int], None],
        own_ports: Callable[[], Container[int]] = tuple,
    ) -> AbstractContextManager[None]:
        """During the block, `on_change` gets the port of each other writer of these tables, or
        LOST. A table is named as for nft, such as "inet weave". Raises ValueError."""
        starts = [_start_of(each) for each in tables]

        def search(datagrams: list[bytes] | None) -> None:
            if datagrams is None:
                on_change(LOST)
                return
            for family, name in starts:
                for datagram in (each for each in datagrams if name in each):
                    # All messages of a datagram are of one transaction.
                    port = wire.HEADER.unpack_from(datagram)[4]
                    if port not in own_ports() and _is_about(datagram, family, name):
                        on_change(port)

        return self._subscribe(search)

    def observe(
        self, kinds: Collection[Kind], on_events: Callable[[Iterator[Event] | None], None]
    ) -> AbstractContextManager[None]:
        """During the block, `on_events` is called after each change of any table, also an own one.

        It gets the events of these kinds, which may be none, or None if events were lost.
        They are decoded when they are taken, so the observer can leave that for later.
        """
        wanted = {SUBSYSTEM << 8 | kind: kind for kind in kinds}

        def decode(datagrams: list[bytes] | None) -> None:
            if datagrams is None:
                on_events(None)
                return
            messages = (m for each in datagrams for m in wire.split_messages(each))
            on_events(_decode(wanted[m.kind], m) for m in messages if m.kind in wanted)

        return self._subscribe(decode)

    def poll(self) -> None:
        """Passes on the events that wait. The kernel queues them before it answers the writer."""
        if not self._is_reading:
            return
        try:
            datagrams = self._listener.datagrams()
        except Overrun:
            datagrams, self._is_congested = [], True
        # After an overrun the kernel drops events without notice, until the socket is empty.
        has_lost = self._is_congested
        self._is_congested &= not self._listener.is_drained
        if datagrams or has_lost:
            for subscriber in tuple(self._subscribers):
                subscriber(None if has_lost else datagrams)

    @contextmanager
    def _subscribe(self, subscriber: _Subscriber) -> Iterator[None]:
        self.poll()
        self._subscribers.append(subscriber)
        try:
            yield
            self.poll()
        finally:
            self._subscribers.remove(subscriber)


def _start_of(table: str) -> tuple[str, bytes]:
    """The family and the first attribute of each message about the table."""
    family, _, name = table.partition(" ")
    if family not in _FAMILIES.values() or not name:
        raise ValueError(f"{table!r} is not a family and the name of a table")
    return family, wire.text(_TABLE, name)


def _is_about(datagram: bytes, family: str, name: bytes) -> bool:
    return any(
        _FAMILIES.get(each.payload[0]) == family and each.payload.startswith(name, _NFGENMSG_BYTES)
        for each in wire.split_messages(datagram)
    )


def _decode(kind: Kind, message: wire.Message) -> Event:
    found = wire.parse_attributes(message.payload, _NFGENMSG_BYTES)
    chain = _CHAIN_NAME if kind in _CHAINS else _RULE_CHAIN if kind in _RULES else None
    return Event(
        kind,
        _FAMILIES.get(message.payload[0], ""),
        wire.read_text(found.get(_TABLE, b"")),
        wire.read_text(found.get(chain, b"")) if chain else "",
        kind in _CHAINS and _CHAIN_HOOK in found,
        message.port,
        message.payload,
    )
