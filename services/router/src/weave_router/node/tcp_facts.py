"""What this node knows about TCP paths, for packets to peers that no UDP port answers for."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_router.core.planner.underlay_search import TcpPath


class Need(NamedTuple):
    """A WireGuard device needs a TCP path to a peer. Each device belongs to one round of keys."""

    peer: PeerName
    round: int


@dataclass(slots=True)
class TcpFacts:
    """`Encryptor` and `TcpPathKeeper` report these facts. Belongs to the event loop."""

    # Where packets take TCP, and where they have no path yet.
    used: frozenset[Need] = frozenset()
    unreached: frozenset[Need] = frozenset()
    # What gossip has opened.
    paths: Mapping[Need, TcpPath] = field(default_factory=dict)
    _users: frozenset[PeerName] = frozenset()

    @property
    def needs(self) -> frozenset[Need]:
        """All that gossip is asked for. Empty where UDP works."""
        return self.used | self.unreached

    def takes(self, peer: PeerName) -> bool:
        """Whether packets to the peer take TCP."""
        return peer in self._users

    def learn_needs(self, used: Iterable[Need], unreached: Iterable[Need]) -> bool:
        """Takes what the devices need. Returns whether it is new."""
        before = self.needs
        self.used, self.unreached = frozenset(used), frozenset(unreached)
        self._users = frozenset(need.peer for need in self.used)
        return self.needs != before

    def learn_paths(self, paths: Mapping[Need, TcpPath]) -> bool:
        """Takes what gossip has opened. Returns whether it is new."""
        before, self.paths = self.paths, paths
        return paths != before
