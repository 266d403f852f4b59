"""The producer's side of a watch: a snapshot, `Synced`, then changes. Independent of gRPC.

A `Table` keeps the current items and, for each key, the sequence number of its last change. A
subscriber has only the number that it has seen, so slow subscribers need no memory. If a subscriber
falls too far behind, it gets a new snapshot. Several changes of one key that it has not read yet
become one.

All events up to a `Synced` are one consistent state.
"""

from __future__ import annotations

import asyncio
import itertools
import os
from collections.abc import AsyncGenerator, Iterable, Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Generic, TypeAlias, TypeVar

K = TypeVar("K")
V = TypeVar("V")

# How many changes are kept for slow subscribers and for resuming. Beyond that a snapshot is
# cheaper.
LOG_LIMIT = 4096
_INSTANCE_BYTES = 8
_SEQUENCE_BYTES = 8


@dataclass(frozen=True, slots=True)
class SnapshotStart:
    """All items follow. When `Synced` comes, they replace the state of the subscriber."""


@dataclass(frozen=True, slots=True)
class Upsert(Generic[K, V]):
    """An item is new or has changed."""

    key: K
    item: V


@dataclass(frozen=True, slots=True)
class Removed(Generic[K]):
    """An item was removed."""

    key: K


@dataclass(frozen=True, slots=True)
class Synced:
    """All events before this one are one consistent state."""

    token: bytes


Event: TypeAlias = SnapshotStart | Upsert[K, V] | Removed[K] | Synced


class Table(Generic[K, V]):
    """Items by key, with any number of subscribers. It belongs to one event loop; no call blocks.

    Subscribers get nothing before the first `complete()`. Otherwise a table that is still being
    filled after a restart would look as if most items were removed.
    """

    def __init__(self, *, log_limit: int = LOG_LIMIT, instance: bytes = b"") -> None:
        self._items: dict[K, V] = {}
        # Key -> sequence number of its last change, oldest change first. Includes removed keys.
        self._changed: dict[K, int] = {}
        self._sequence = 0
        # The newest change that `_changed` has lost. A subscriber that has not seen it needs a
        # snapshot.
        self._forgotten = 0
        self._log_limit = log_limit
        self._instance = instance or os.urandom(_INSTANCE_BYTES)
        self._complete = False
        self._wakers: set[asyncio.Event] = set()

    @property
    def items(self) -> Mapping[K, V]:
        """The current items. The mapping is read-only and changes with the table."""
        return MappingProxyType(self._items)

    @property
    def is_watched(self) -> bool:
        """Whether there is a subscriber."""
        return bool(self._wakers)

    @property
    def token(self) -> bytes:
        """The resume token of the current state."""
        return self._instance + self._sequence.to_bytes(_SEQUENCE_BYTES, "big")

    def complete(self) -> None:
        """All items are there, so subscribers can be served. Idempotent."""
        self._complete = True
        self._wake()

    def update(self, upserts: Mapping[K, V], removed: Iterable[K] = ()) -> None:
        """Applies all changes as one step. Subscribers see all of them or none."""
        changed = {
            key: item
            for key, item in upserts.items()
            if key not in self._items or self._items[key] != item
        }
        gone = [key for key in removed if key in self._items and key not in upserts]
        if not changed and not gone:
            return
        self._sequence += 1
        self._items.update(changed)
        for key in gone:
            del self._items[key]
        for key in (*changed, *gone):
            self._changed.pop(key, None)
            self._changed[key] = self._sequence
        while len(self._changed) > self._log_limit:
            self._forgotten = self._changed.pop(next(iter(self._changed)))
        self._wake()

    def put(self, key: K, item: V) -> None:
        """Adds or replaces one item. Does nothing for an equal item."""
        self.update({key: item})

    def remove(self, key: K) -> None:
        """Removes one item. Idempotent."""
        self.update({}, [key])

    def replace(self, items: Mapping[K, V]) -> None:
        """Replaces all items. Subscribers see only the difference."""
        self.update(items, [key for key in self._items if key not in items])

    async def subscribe(self, token: bytes = b"") -> AsyncGenerator[Event[K, V]]:
        """Yields the changes since `token` or a snapshot, and then every further change."""
        waker = asyncio.Event()
        self._wakers.add(waker)
        try:
            while not self._complete:
                waker.clear()
                await waker.wait()
            seen = self._resume(token)
            while True:
                waker.clear()
                events = self._events_since(seen)
                seen = self._sequence
                for event in events:
                    yield event
                while seen == self._sequence:
                    waker.clear()
                    await waker.wait()
        finally:
            self._wakers.discard(waker)

    def _resume(self, token: bytes) -> int:
        """The last change that a subscriber with this token has seen. -1: it has seen none."""
        instance, sequence = token[:_INSTANCE_BYTES], token[_INSTANCE_BYTES:]
        if instance != self._instance or len(sequence) != _SEQUENCE_BYTES:
            return -1
        seen = int.from_bytes(sequence, "big")
        return seen if seen <= self._sequence else -1

    def _events_since(self, seen: int) -> list[Event[K, V]]:
        events: list[Event[K, V]]
        if seen < self._forgotten:
            events = [SnapshotStart(), *(Upsert(key, item) for key, item in self._items.items())]
        else:
            newest_first = itertools.takewhile(
                lambda change: change[1] > seen, reversed(self._changed.items())
            )
            events = [
                Upsert(key, self._items[key]) if key in self._items else Removed(key)
                for key, _ in newest_first
            ]
            events.reverse()
        return [*events, Synced(self.token)]

    def _wake(self) -> None:
        for waker in self._wakers:
            waker.set()
