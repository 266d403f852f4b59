"""Reports each change of one family's ring once: to the log, to gossip and to watchers."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from weave_ipam.core.ring.replicas import Replicas
from weave_ipam.core.ring.view import Segment, View
from weave_ipam.core.values.documents import TOPIC_RING, DocumentVersion, family_key
from weave_ipam.core.values.effects import Effect, Note, Quarantine, RingChanged, Severity
from weave_ipam.core.values.peers import Peers
from weave_model.peer import PeerName
from weave_model.prefix import Prefix, intersect, subtract
from weave_model.ring import OwnedBlock, RingView


class RingReport:
    """Remembers what it has reported. `rejected` has the reason for each document that does not
    count."""

    def __init__(self, universe: Prefix, peers: Peers, effects: list[Effect]) -> None:
        self.rejected: dict[PeerName, str] = {}
        self.ring: RingView | None = None
        self.routed: RingView | None = None
        self._key = family_key(universe.family)
        self._peers = peers
        self._effects = effects
        self._versions: dict[PeerName, DocumentVersion] = {}
        self._segments: list[Segment] | None = None
        self._contradiction = ""

    def update(
        self,
        view: View | None,
        replicas: Replicas,
        rejected_votes: Mapping[PeerName, str],
        contradiction: str,
    ) -> None:
        """Reports all changes since the last call. `contradiction` is the result of
        `Ring.contradiction`."""
        rejected = replicas.rejected(view.genesis if view else None)
        versions = {writer: replicas.version(writer) for writer in rejected}
        for writer, reason in rejected.items():
            is_known = self.rejected.get(writer) == reason
            if not is_known and rejected_votes.get(writer) != reason:
                self._warn(f"{self._peers.label(writer)}: {reason}")
            if not is_known or self._versions.get(writer) != versions[writer]:
                unfit = Quarantine(TOPIC_RING, writer, self._key, versions[writer], reason)
                self._effects.append(unfit)
        self.rejected, self._versions = rejected, versions
        if contradiction and contradiction != self._contradiction:
            self._warn(contradiction)
        self._contradiction = contradiction
        # Most documents change only generations or grants, so this comparison saves work.
        if view is not None and view.segments != self._segments:
            self._segments = view.segments
            self.ring = view.ring()

    def route(self, view: View, used: Mapping[PeerName, Iterable[Prefix]]) -> None:
        """Tells watchers the ring, after `update`. An address without an owner counts for the peer
        that has `used` it, so that its pod keeps the route."""
        ring = self.ring
        if ring is not None and used:
            blocks, unowned = list(ring.blocks), view.unowned()
            for peer in sorted(used):
                kept = intersect(unowned, used[peer])
                blocks += [OwnedBlock(prefix, peer) for prefix in kept]
                unowned = subtract(unowned, kept)
            ring = RingView(ring.universe, tuple(sorted(blocks, key=lambda block: block.prefix)))
        if ring is not None and ring is not self.routed and ring != self.routed:
            self._effects.append(RingChanged(ring))
        self.routed = ring

    def _warn(self, text: str) -> None:
        self._effects.append(Note(Severity.WARNING, text))
