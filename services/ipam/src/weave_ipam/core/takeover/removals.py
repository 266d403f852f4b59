"""Removes dead peers: for `weave rmpeer`, and for deleted Nodes.

A fence in Coordination ends the lives of the peer. If several peers write it at once, one succeeds
and claims the space.
"""

from __future__ import annotations

from typing import NamedTuple

from weave_ipam.core.ring.lives import Lives
from weave_ipam.core.takeover.claimant import Claimant
from weave_ipam.core.values.documents import Fence
from weave_ipam.core.values.effects import (
    Answer,
    Effect,
    ReadFence,
    RemovePeer,
    RequestId,
    WriteFence,
)
from weave_ipam.core.values.peers import Peers
from weave_ipam.core.values.results import Reclaimed
from weave_model.errors import Absent, Conflict, DomainError, NotReady
from weave_model.peer import PeerName
from weave_model.prefix import Prefix, intersect, overlap
from weave_model.ring import FIRST, Ended, Epoch


class _Vacancy(NamedTuple):
    """The space of a removed peer in one family, and `Claimant.begun` when its life ended."""

    claimant: Claimant
    space: list[Prefix]
    begun: int

    @property
    def is_over(self) -> bool:
        """Whether each part of the space has an owner, or a claim has left it out."""
        claimant = self.claimant
        return claimant.done > self.begun or not overlap(claimant.ring.unowned(), self.space)


class Removals:
    """The removals that this peer has begun."""

    def __init__(
        self, peers: Peers, lives: Lives, claimants: tuple[Claimant, ...], effects: list[Effect]
    ) -> None:
        self._peers = peers
        self._lives = lives
        self._claimants = claimants
        self._rings = [claimant.ring for claimant in claimants]
        self._effects = effects
        # The requests that wait for the removal of each peer.
        self._removals: dict[PeerName, list[RequestId]] = {}
        # The fences that must still be written. None: this peer reads the current fence first.
        self._fencing: dict[PeerName, Fence | None] = {}
        self._vacancies: dict[PeerName, list[_Vacancy]] = {}
        self._removed: set[PeerName] = set()

    def remove(self, request: RequestId, peer: PeerName) -> None:
        """Begins to remove a peer, or refuses the request."""
        refusal = self._refusal(peer)
        if refusal is not None:
            self._effects.append(Answer(request, refusal))
            return
        self._removals.setdefault(peer, []).append(request)
        # A later request reads the fence again, because the peer may have come back and died again.
        if peer not in self._fencing:
            self._fencing[peer] = None
            self._effects.append(ReadFence(peer))

    def cancel(self, request: RequestId) -> bool:
        """Forgets a request, but continues the removal. Returns False if it does not wait here."""
        for requests in self._removals.values():
            if request in requests:
                requests.remove(request)
                return True
        return False

    def waits_for(self, request: RequestId) -> str:
        """Returns what the request waits for. Empty if it does not wait here."""
        for peer, requests in self._removals.items():
            if request in requests:
                return self.missing() or f"the fence of {self._peers.label(peer)}"
        return ""

    def missing(self) -> str:
        """Returns a text with the peers that delay the claims. Empty if there are none."""
        missing = {peer for claimant in self._claimants for peer in claimant.missing()}
        names = ", ".join(map(self._peers.label, sorted(missing)))
        is_away = missing - self._peers.reachable
        advice = "if a peer is dead, remove it, too" if is_away else "see `weave status` there"
        return f"{names} to acknowledge the claim ({advice})" if missing else ""

    def is_fencing(self, peer: PeerName) -> bool:
        """Returns whether a removal here waits for the fence of this peer."""
        return peer in self._fencing

    def read(self, peer: PeerName, fence: Fence | None) -> None:
        """Coordination has returned the fence of a peer. None: the peer has none."""
        if peer not in self._fencing:
            return
        refusal = self._refusal(peer)
        if refusal is None and not self._is_known(peer, fence):
            refusal = Absent(f"no peer {self._peers.label(peer)} is known")
        lives = self._known_lives(peer)
        if refusal is not None:
            self._answer(peer, refusal)
        elif fence is None or fence.is_back or max(lives, default=-1) >= fence.epoch:
            written = fence.epoch if fence is not None else FIRST
            epoch = Epoch(max(written, self._lives.before(peer), *lives) + 1)
            self._fencing[peer] = wanted = Fence(peer, epoch, self._peers.me)
            self._effects.append(WriteFence(wanted, written))
        elif self._is_claimed_by_other(fence):
            name, by = self._peers.label(peer), self._peers.label(fence.claimant)
            self._answer(peer, Conflict(f"peer {name} was removed by {by}, which claims its space"))
        else:
            self._claim(fence)

    def written(self, fence: Fence) -> None:
        """Coordination has this fence now. It may be an older one that this peer wrote again."""
        if self._fencing.get(fence.peer) == fence:
            self._claim(fence)

    def raced(self, peer: PeerName) -> None:
        """Another peer has written a fence at the same time. This peer reads it next."""
        if peer in self._fencing:
            self._effects.append(ReadFence(peer))

    def failed(self, peer: PeerName, reason: str) -> None:
        """The shell cannot reach Coordination, so the removal fails."""
        if peer in self._fencing:
            self._answer(peer, NotReady(f"peer {peer} cannot be removed: {reason}"))

    def step(self) -> None:
        """Answers the requests whose removal is complete."""
        for peer in [peer for peer in self._removals if peer not in self._fencing]:
            if all(each.is_over for each in self._vacancies[peer]):
                held = [intersect(v.space, v.claimant.ring.held()) for v in self._vacancies[peer]]
                self._answer(peer, Reclaimed(peer, sum(p.size for each in held for p in each)))
                self._removed.add(peer)
                self._effects.append(RemovePeer(peer))

    def _known_lives(self, peer: PeerName) -> list[Epoch]:
        """Returns the lives of a peer that may own space."""
        lives = [epoch for ring in self._rings for epoch in ring.replicas.lives_of(peer)]
        lives += [self._lives.begun[peer]] if self._lives.has_begun(peer) else []
        # Gossip may not know the peer, and Coordination may have lost its fence.
        registered = self._peers.registered.get(peer)
        return lives if registered is None else [*lives, registered.epoch]

    def _claim(self, fence: Fence) -> None:
        """Claims the space of the peer whose lives the fence has ended."""
        peer = fence.peer
        del self._fencing[peer]
        if peer in self._vacancies and fence.epoch <= self._lives.before(peer):
            return  # The removal had begun before, and no other life has ended since.
        # If another peer has removed it before, its space may already have no owner.
        self._vacancies[peer] = [
            _Vacancy(each, each.ring.space_of(peer) or each.ring.unowned(), each.begun)
            for each in self._claimants
        ]
        for claimant in self._claimants:
            claimant.want()
        self._lives.learn([Ended(peer, fence.epoch)])

    def _is_claimed_by_other(self, fence: Fence) -> bool:
        """Returns whether a reachable peer claims the space of the removed one, if any is left."""
        return (
            fence.claimant != self._peers.me
            and self._peers.is_reachable(fence.claimant)
            and any(ring.space_of(fence.peer) or ring.unowned() for ring in self._rings)
        )

    def _refusal(self, peer: PeerName) -> DomainError | None:
        label = self._peers.label(peer)
        if peer == self._peers.me:
            return Conflict(f"peer {label} is this peer: use reset to leave")
        if self._peers.is_reachable(peer):
            return Conflict(f"peer {label} is reachable: only a dead peer can be removed")
        if any(ring.is_expected for ring in self._rings):
            # This peer knows the others only from Coordination, which may be wrong.
            return NotReady(f"peer {label} cannot be removed here before this node has the ring")
        return None

    def _is_known(self, peer: PeerName, fence: Fence | None) -> bool:
        return (
            # The peer is back. An earlier removal may have dropped its new documents.
            (fence is not None and fence.is_back)
            or peer in self._removed
            or self._peers.info(peer) is not None
            or peer in self._peers.registered
            or any(ring.space_of(peer) for ring in self._rings)
            or any(peer in claimant.missing() for claimant in self._claimants)
        )

    def _answer(self, peer: PeerName, outcome: Reclaimed | DomainError) -> None:
        self._fencing.pop(peer, None)
        self._vacancies.pop(peer, None)
        self._effects.extend(Answer(request, outcome) for request in self._removals.pop(peer))
