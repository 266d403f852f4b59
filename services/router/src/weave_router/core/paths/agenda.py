"""Knows which peers the next decision must visit, so that its work depends on what has changed.

The path to a peer depends on three kinds of input:

- What all peers share, such as options and mode. If it changes, all peers are visited.
- The peer's own addresses, document, blocks, probes and sessions. A change concerns only this peer.
- Other peers and the time: relays, claimed addresses, pauses of trust. Only peers with a fault have
  such inputs, and each decision visits these.

To visit a peer needlessly changes nothing. So now and then all peers are visited without a reason.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from math import inf
from operator import attrgetter
from typing import TypeVar

from weave_model.peer import PeerName
from weave_router.core.changes.keys import changed
from weave_router.core.paths.facts import Facts
from weave_router.core.paths.own_encryption import Device, OwnEncryption
from weave_router.core.planner.inputs import Options, Peer
from weave_router.core.planner.routes import blocks_by_owner

# The time between two visits of all peers: at least this, and this for each peer.
_SHORTEST_S, _PER_PEER_S = 10.0, 0.06

_T = TypeVar("_T")


@dataclass(slots=True)
class Visit:
    """The peers that one decision looks at, and the inputs that all its steps share."""

    facts: Facts
    options: Options
    own: OwnEncryption
    now: float
    # While a peer is `on` and is to stay so, no relayed packet may leave as plaintext.
    is_strict: bool
    # All peers, sorted by name.
    known: Mapping[PeerName, Peer]
    # The names of the visited peers, and of those that are gone. None: there are no others.
    names: set[PeerName] | None
    # The visited peers, sorted by name.
    peers: Mapping[PeerName, Peer] = field(init=False)
    # The steps add the peers that the next decision must visit, too.
    again: set[PeerName] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.peers = self.known if self.names is None else self._in_order(self.names)

    def include(self, more: set[PeerName]) -> None:
        """The remaining steps also visit these peers."""
        if self.names is not None and not more <= self.names:
            self.names = self.names | more
            self.peers = self._in_order(self.names)

    def repeat_changed(self, old: Mapping[PeerName, _T], new: Mapping[PeerName, _T]) -> None:
        """The next decision visits a peer again if this one has changed its value."""
        self.again.update(name for name in self.peers if old.get(name) != new.get(name))

    def merged(self, old: Mapping[PeerName, _T], new: Mapping[PeerName, _T]) -> dict[PeerName, _T]:
        """The new values of the visited peers, and the old ones of all others."""
        if self.names is None:
            return dict(new)
        values = {**old, **new}
        for name in self.names - new.keys():
            values.pop(name, None)
        return values

    def others(self, names: set[PeerName]) -> set[PeerName]:
        """Those of these peers that are not visited."""
        return set() if self.names is None else names - self.names

    def _in_order(self, names: set[PeerName]) -> dict[PeerName, Peer]:
        return {name: self.known[name] for name in sorted(names) if name in self.known}


class Agenda:
    """Compares the inputs of a decision with those of the one before."""

    def __init__(self) -> None:
        # The peers of the latest decision, sorted by name.
        self.peers: Mapping[PeerName, Peer] = {}
        # Since the decision before that, a peer or a document has come, gone or changed.
        self.has_news = False
        self._noted: set[PeerName] = set()
        self._all_at = -inf
        self._shared: object = None
        self._facts = Facts()
        self._devices: Mapping[int, Device] = {}

    def note(self, names: Iterable[PeerName]) -> None:
        """The next decision must visit these peers."""
        self._noted.update(names)

    def note_all(self) -> None:
        """The next decision must visit all peers."""
        self._all_at = -inf

    def take(
        self, facts: Facts, own: OwnEncryption, more: object, now: float
    ) -> set[PeerName] | None:
        """The peers to visit now, with those that are gone. None: all.

        `more`: a value with all else that the peers share.
        """
        names, self._noted = self._noted, set()
        before, self._facts = self._facts, facts
        devices, self._devices = self._devices, own.devices
        known, news = self.peers, changed(before.endpoints, facts.endpoints)
        if facts.peers != before.peers:
            self.peers = {p.name: p for p in sorted(facts.peers or (), key=attrgetter("name"))}
            news |= changed(known, self.peers)
        shared, self._shared = self._shared, (_of_node(facts), _of_encryption(own), more)
        self.has_news = bool(news)
        if shared != self._shared or now >= self._all_at:
            self._all_at = now + max(_SHORTEST_S, len(self.peers) * _PER_PEER_S)
            return None
        if facts.present is not before.present:
            names |= facts.present ^ before.present
        if facts.linked is not before.linked:
            names |= facts.linked ^ before.linked
        # The ring proves the VTEPs inside WireGuard.
        if own.names and facts.rings != before.rings:
            names |= changed(*(blocks_by_owner(each.rings or {}) for each in (before, facts)))
        for round_, device in own.devices.items():
            names |= device.changed_peers(devices[round_])
        return names | news


def _of_node(facts: Facts) -> object:
    """The facts without those of single peers."""
    return replace(
        facts,
        rings=None if facts.rings is None else {},
        peers=(),
        present=frozenset(),
        linked=frozenset(),
        watched=frozenset(),
        endpoints={},
        reaches={},
    )


def _of_encryption(own: OwnEncryption) -> object:
    return replace(own, devices={}), {round_: d.found.key for round_, d in own.devices.items()}
