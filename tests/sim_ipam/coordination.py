"""Coordination as its contract says: linearizable compare-and-swap, and a watch; or away."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import NamedTuple

from weave_ipam.core.values.documents import Fence, Holdings, Registration
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_model.ring import FIRST, Epoch, Genesis


class Copy(NamedTuple):
    """An old copy of all records."""

    fences: dict[PeerName, Fence]
    returns: dict[PeerName, Epoch]
    geneses: dict[Family, Genesis]
    holdings: Mapping[tuple[PeerName, Epoch], Holdings] = MappingProxyType({})


@dataclass(slots=True)
class Coordination:
    """The Coordination of all peers. The peers in `cut_off` cannot reach it."""

    fences: dict[PeerName, Fence] = field(default_factory=dict)
    # The registered life of each peer.
    returns: dict[PeerName, Epoch] = field(default_factory=dict)
    geneses: dict[Family, Genesis] = field(default_factory=dict)
    # The holdings of each life. They count while that life is the registered one.
    holdings: dict[tuple[PeerName, Epoch], Holdings] = field(default_factory=dict)
    # The number of times that each peer has written its holdings.
    records: Counter[PeerName] = field(default_factory=Counter)
    # The last epoch in a fence of each peer, also after a loss of the records.
    removed: dict[PeerName, Epoch] = field(default_factory=dict)
    # Whether a peer gets the registrations of all peers when it has registered.
    shows_returns: bool = False
    # Whether the watch works as the real one does. It begins with a snapshot, and reports each
    # change. Otherwise it only makes a removed peer read its fence.
    has_full_watch: bool = True
    cut_off: set[PeerName] = field(default_factory=set)
    # Called when the records may have changed for a peer.
    watches: dict[PeerName, list[Callable[[], None]]] = field(default_factory=dict)

    def cut(self, peer: PeerName) -> None:
        """The peer cannot reach Coordination any more."""
        self.cut_off.add(peer)

    def join(self, peer: PeerName) -> None:
        """The peer reaches Coordination again. Its watch begins with a snapshot."""
        self.cut_off.discard(peer)
        self._tell(peer)

    def lose_records(self) -> None:
        """Coordination loses its records."""
        self.restore(Copy({}, {}, {}))

    def copy(self) -> Copy:
        """Returns a copy of the current records."""
        return Copy(dict(self.fences), dict(self.returns), dict(self.geneses), dict(self.holdings))

    def restore(self, copy: Copy) -> None:
        """Replaces the records by those of an old copy."""
        self.fences = dict(copy.fences)
        self.returns = dict(copy.returns)
        self.geneses = dict(copy.geneses)
        self.holdings = dict(copy.holdings)
        self.changed()

    def registrations(self) -> list[Registration]:
        """Returns the registered lives with their holdings."""
        return [Registration(*life, "", self.holdings_of(life)) for life in self.returns.items()]

    def holdings_of(self, life: tuple[PeerName, Epoch]) -> Holdings | None:
        """Returns the holdings of one life of a peer."""
        return self.holdings.get(life)

    def record(self, own: Registration) -> None:
        """Writes the holdings of a life, unless a later one is registered."""
        assert own.holdings is not None
        if self.returns.get(own.peer, own.epoch) <= own.epoch:
            self.returns[own.peer] = own.epoch
            self.holdings[own.peer, own.epoch] = own.holdings
            self.records[own.peer] += 1
            self.changed()

    def strip_holdings(self) -> None:
        """A peer of 0.4.0 writes the registrations again, without the field that it lacks."""
        self.holdings = {}
        self.changed()

    def changed(self) -> None:
        """Tells all watches about a change."""
        if self.has_full_watch:
            for peer in self.watches:
                self._tell(peer)

    def has_fence(self, peer: PeerName) -> bool:
        """Whether the newest fence of a peer is there, or the peer never had one."""
        fence = self.fences.get(peer)
        return (fence.epoch if fence is not None else FIRST) >= self.removed.get(peer, FIRST)

    def fence(self, victim: PeerName) -> Fence | None:
        """Returns the fence of a peer. None: there is none."""
        fence = self.fences.get(victim)
        if fence is None:
            return None
        return fence._replace(is_back=self.returns.get(victim, -1) >= fence.epoch)

    def swap(self, fence: Fence, expected: int) -> bool:
        """Writes a fence. Returns False if the current one has another epoch than `expected`. 0:
        there is none.
        """
        present = self.fences.get(fence.peer)
        if (present.epoch if present is not None else 0) != expected:
            return False
        self.fences[fence.peer] = fence
        self.removed[fence.peer] = max(fence.epoch, self.removed.get(fence.peer, fence.epoch))
        if self.returns.get(fence.peer, fence.epoch) < fence.epoch:
            self.holdings.pop((fence.peer, self.returns.pop(fence.peer)), None)
        if self.has_full_watch:
            self.changed()
        else:
            self._tell(fence.peer)
        return True

    def _tell(self, peer: PeerName) -> None:
        if peer not in self.cut_off and (self.has_full_watch or peer in self.fences):
            for watch in self.watches.get(peer, ()):
                watch()
