"""The simulated connection tracking."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from weave_model.host_ports import Forward
from weave_model.prefix import Prefix
from weave_router.core.errors import KernelRefused
from weave_router.core.rules.census import Census, Holder, Pods, Stage
from weave_router.core.rules.connections import (
    Connection,
    Masquerade,
    involves,
    is_forbidden,
    is_misled,
    may_be_fast,
)


@dataclass
class FakeTracking:
    """See `kernel.tracking`. Tests add the connections, because no packet creates any."""

    connections: set[Connection] = field(default_factory=set)
    capacity: int = 262_144
    # Other connections are unanswered.
    stages: dict[Connection, Stage] = field(default_factory=dict)
    # The reason why connections cannot be removed. Empty: they can.
    failure: str = ""
    # All addresses of the host.
    own_addresses: Callable[[], Collection[Prefix]] = tuple
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def remove(self, addresses: Collection[Prefix]) -> int:
        """See `Tracking`."""
        return self._remove(lambda each: involves(each, addresses))

    def remove_if(self, sources: Collection[Prefix], is_meant: Callable[[Connection], bool]) -> int:
        """See `Tracking`."""
        return self._remove(lambda each: each.source in sources and is_meant(each))

    def remove_forbidden(self, universes: Collection[Prefix], peers: Collection[Prefix]) -> int:
        """See `Tracking`."""
        return self._remove(lambda each: is_forbidden(each, universes, peers))

    def remove_unmasqueraded(self, masquerade: Masquerade) -> int:
        """See `Tracking`."""
        own = self.own_addresses()
        return self._remove(lambda each: masquerade.lacks(each, own))

    def remove_misled(self, present: Collection[Forward], former: Collection[Forward]) -> int:
        """See `Tracking`."""
        own = self.own_addresses()
        return self._remove(lambda each: is_misled(each, present, former, own))

    def remove_excess(self, pods: Pods, excess: Census) -> Counter[Stage]:
        """See `Tracking`."""
        left, removed = Counter(excess), Counter[Stage]()
        with self._lock:
            for each in list(self.connections):
                if left[key := self._share(pods, each)] > 0:
                    left[key] -= 1
                    removed[key[1]] += 1
                    self.connections.remove(each)
        return removed

    def mentioned(self) -> set[bytes]:
        """See `Tracking`."""
        with self._lock:
            return {
                end.to_bytes()
                for c in self.connections
                for end in (c.source, c.destination, c.reply_source, c.reply_destination)
            }

    def census(self, pods: Pods) -> Census:
        """See `Tracking`."""
        with self._lock:
            return Counter(self._share(pods, each) for each in self.connections)

    def loosen(self, universes: Collection[Prefix]) -> int:
        """See `Tracking`."""
        return sum(may_be_fast(each, universes) for each in self.connections)

    def prolong(self, universes: Collection[Prefix]) -> int:  # noqa: ARG002
        """See `Tracking`. Simulated entries do not expire."""
        return 0

    def forget_sequences(self, universes: Collection[Prefix]) -> int:  # noqa: ARG002
        """See `Tracking`. Simulated entries have none."""
        return 0

    def load(self) -> tuple[int, int]:
        """See `Tracking`."""
        return len(self.connections), self.capacity

    def _share(self, pods: Pods, connection: Connection) -> tuple[Holder, Stage]:
        source, answerer = connection.source.to_bytes(), connection.reply_source.to_bytes()
        holder = pods.holder(source, answerer, is_from_pod=pods.is_pod(source))
        return holder, self.stages.get(connection, Stage.UNANSWERED)

    def _remove(self, is_outdated: Callable[[Connection], bool]) -> int:
        with self._lock:
            if self.failure:
                raise KernelRefused(self.failure)
            gone = set(filter(is_outdated, self.connections))
            self.connections -= gone
            return len(gone)
