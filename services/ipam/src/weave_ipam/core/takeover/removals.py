"""Removes dead peers: for `weave rmpeer`, and for deleted Nodes.

A fence in Coordination ends the lives of the peer. If several peers write it at once, one succeeds
and claims the space.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from weave_ipam.core.documents import Fence
from weave_ipam.core.effects import Answer, Effect, ReadFence, RemovePeer, RequestId, WriteFence
from weave_ipam.core.peers import Peers
from weave_ipam.core.results import Reclaimed
from weave_ipam.core.ring.lives import Lives
from weave_ipam.core.ring.ring import Ring
from weave_ipam.core.takeover.claimant import Claimant
from weave_model.errors import Absent, Conflict, DomainError, NotReady
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, intersect, overlap
from weave_model.ring import FIRST, Ended, Epoch


@dataclass(slots=True)
class _Removal:
    """The removal of one peer, and the requests that wait for it."""

    requests: list[RequestId]
    # Whether this peer must still read the fence, and write it if necessary.
    needs_fence: bool = True
    # The fence that ends all known lives of the peer. None: this peer has not read the old one yet.
    fence: Fence | None = None
    # The space of the peer when its fence was written, and the value of `Claimant.begun` at that
    # time. Empty before.
    space: dict[Family, list[Prefix]] = field(default_factory=dict)
    begun: dict[Family, int] = field(default_factory=dict)

    def repeat(self, request: RequestId) -> bool:
        """Adds another request. Returns whether this peer must read the fence again."""
        self.requests.append(request)
        had_fence, self.needs_fence = not self.needs_fence, True
        # The removed peer may be back, and dead again. Then its new life must end, too.
        return had_fence

    def fenced(self) -> None:
        """Coordination has the fence now."""
        self.needs_fence, self.fence = False, None

    def expect(self, fence: Fence) -> None:
        """Notes the fence that this peer writes."""
        self.fence = fence


class Removals:
    """The removals that this peer has begun."""

    def __init__(
        self,
        peers: Peers,
        lives: Lives,
        families: Mapping[Family, tuple[Ring, Claimant]],
        effects: list[Effect],
    ) -> None:
        self._peers = peers
        self._lives = lives
        self._families = families
        self._effects = effects
        self._removals: dict[PeerName, _Removal] = {}
        self._removed: set[PeerName] = set()

    def remove(self, request: RequestId, peer: PeerName) -> None:
        """Begins to remove a peer, or refuses the request."""
        refusal = self._refusal(peer)
        if refusal is not None:
            self._effects.append(Answer(request, refusal))
        elif peer in self._removals:
            if self._removals[peer].repeat(request):
                self._effects.append(ReadFence(peer))
        else:
            self._removals[peer] = _Removal([request])
            self._effects.append(ReadFence(peer))

    def cancel(self, request: RequestId) -> bool:
        """Forgets a request, but continues the removal. Returns False if the request does not wait
        here."""
        for removal in self._removals.values():
            if request in removal.requests:
                removal.requests.remove(request)
                return True
        return False

    def waits_for(self, request: RequestId) -> str:
        """Returns what the request waits for. Empty if it does not wait here."""
        for peer, removal in self._removals.items():
            if request in removal.requests:
                return self.missing() or f"the fence of {self._peers.label(peer)}"
        return ""

    def missing(self) -> str:
        """Returns a text with the peers that delay the claims. Empty if there are none."""
        missing = {peer for _, claimant in self._families.values() for peer in claimant.missing()}
        names = ", ".join(map(self._peers.label, sorted(missing)))
        text = f"{names} to acknowledge the claim (if a peer is dead, remove it, too)"
        return text if missing else ""

    def read(self, peer: PeerName, fence: Fence | None) -> None:
        """Coordination has returned the fence of a peer. None: the peer has none."""
        if not self._needs_fence(peer):
            return
        refusal = self._refusal(peer)
        if refusal is None and not self._is_known(peer, fence):
            refusal = Absent(f"no peer {self._peers.label(peer)} is known")
        if refusal is not None:
            self._fail(peer, refusal)
            return
        documents = [ring.replicas.documents.get(peer) for ring, _ in self._families.values()]
        lives = [document.epoch for document in documents if document is not None]
        lives += [self._lives.before(peer)] if self._lives.has_begun(peer) else []
        # A peer may get blocks for its next life, and die before it registers that life.
        lives += [
            epoch for ring, _ in self._families.values() for epoch in ring.replicas.granted_to(peer)
        ]
        # Gossip may not know the peer, and Coordination may have lost its fence.
        registered = self._peers.registered.get(peer)
        lives += [registered.epoch] if registered is not None else []
        if fence is None or fence.is_back or max(lives, default=-1) >= fence.epoch:
            written = fence.epoch if fence is not None else FIRST
            epoch = Epoch(max(written, self._lives.before(peer), *lives) + 1)
            wanted = Fence(peer, epoch, self._peers.me)
            self._removals[peer].expect(wanted)
            self._effects.append(WriteFence(wanted, written))
        elif self._is_claimed_by_other(fence):
            claimant = self._peers.label(fence.claimant)
            text = (
                f"peer {self._peers.label(peer)} was removed by {claimant}, which claims its space"
            )
            self._fail(peer, Conflict(text))
        else:
            self._claim(fence)

    def written(self, fence: Fence) -> None:
        """Coordination has this fence now. It may be an older one that this peer wrote again."""
        if fence.peer in self._removals and self._removals[fence.peer].fence == fence:
            self._claim(fence)

    def _claim(self, fence: Fence) -> None:
        """Claims the space of the peer whose lives the fence has ended."""
        removal = self._removals[fence.peer]
        removal.fenced()
        if removal.space and fence.epoch <= self._lives.before(fence.peer):
            return  # The removal had begun before, and no other life has ended since.
        for family, (ring, claimant) in self._families.items():
            # If another peer has removed it before, its space may already have no owner.
            removal.space[family] = ring.space_of(fence.peer) or ring.unowned()
            removal.begun[family] = claimant.begun
            claimant.want()
        self._lives.learn([Ended(fence.peer, fence.epoch)])

    def raced(self, peer: PeerName) -> None:
        """Another peer has written a fence at the same time. This peer reads it next."""
        if self._needs_fence(peer):
            self._effects.append(ReadFence(peer))

    def failed(self, peer: PeerName, reason: str) -> None:
        """The shell cannot reach Coordination, so the removal fails."""
        if self._needs_fence(peer):
            self._fail(peer, NotReady(f"peer {peer} cannot be removed: {reason}"))

    def step(self) -> None:
        """Answers the requests whose removal is complete."""
        if not self._removals:
            return
        for peer in [peer for peer, each in self._removals.items() if self._is_complete(each)]:
            removal = self._removals.pop(peer)
            self._removed.add(peer)
            taken = sum(
                prefix.size
                for family, space in removal.space.items()
                for prefix in intersect(space, self._families[family][0].held())
            )
            answer = Reclaimed(peer, taken)
            self._effects.extend(Answer(request, answer) for request in removal.requests)
            self._effects.append(RemovePeer(peer))

    def _is_complete(self, removal: _Removal) -> bool:
        """Returns whether the removal is complete. Then each part of the space has an owner, or a
        claim has left it out."""
        return not removal.needs_fence and all(
            claimant.done > removal.begun[family]
            or not overlap(ring.unowned(), removal.space[family])
            for family, (ring, claimant) in self._families.items()
        )

    def _is_claimed_by_other(self, fence: Fence) -> bool:
        """Returns whether a reachable peer claims the space of the removed one. If all space has
        another owner, there is nothing to claim."""
        return (
            fence.claimant != self._peers.me
            and self._peers.is_reachable(fence.claimant)
            and any(
                ring.space_of(fence.peer) or ring.unowned() for ring, _ in self._families.values()
            )
        )

    def _needs_fence(self, peer: PeerName) -> bool:
        return peer in self._removals and self._removals[peer].needs_fence

    def _refusal(self, peer: PeerName) -> DomainError | None:
        label = self._peers.label(peer)
        if peer == self._peers.me:
            return Conflict(f"peer {label} is this peer: use reset to leave")
        if self._peers.is_reachable(peer):
            return Conflict(f"peer {label} is reachable: only a dead peer can be removed")
        return None

    def _is_known(self, peer: PeerName, fence: Fence | None) -> bool:
        return (
            # The peer is back. An earlier removal may have dropped its new documents.
            (fence is not None and fence.is_back)
            or peer in self._removed
            or self._peers.info(peer) is not None
            or peer in self._peers.registered
            or any(ring.space_of(peer) for ring, _ in self._families.values())
            or any(peer in claimant.missing() for _, claimant in self._families.values())
        )

    def _fail(self, peer: PeerName, error: DomainError) -> None:
        removal = self._removals.pop(peer)
        self._effects.extend(Answer(request, error) for request in removal.requests)
