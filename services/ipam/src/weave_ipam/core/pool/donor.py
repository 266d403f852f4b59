"""Selects the blocks that other peers get from this one.

The free addresses of a peer are unused while it is off. So each peer gets about an equal share.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from dataclasses import dataclass

from weave_ipam.core.pool.block_requests import ANSWER_S
from weave_ipam.core.pool.space import Space
from weave_ipam.core.ring.changes import give
from weave_ipam.core.ring.ring import Ring
from weave_ipam.core.values.documents import SpaceDenied, SpaceRequest
from weave_ipam.core.values.effects import Effect, SendMessage
from weave_ipam.core.values.peers import Peers
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import RingDocument

# The node's own address and one pod.
_SMALLEST_GRANT = 2
# Each block costs a route on every node. So no smaller part of a subnet moves without a request.
_SURPLUS_PARTS = 64
# In a smaller subnet, a few pods already are a large part.
_SMALLEST_SHARED = 1024


@dataclass(frozen=True, slots=True)
class Needs:
    """The addresses of one family that waiting requests of this peer need."""

    # The number of `allocate` requests. Each one needs an address.
    count: int = 0
    # The single addresses that requests have named.
    named: frozenset[int] = frozenset()


class Donor:
    """Selects the block that a peer gets. The caller writes the document with the grant."""

    def __init__(
        self, ring: Ring, space: Space, peers: Peers, effects: list[Effect], quarantine: str
    ) -> None:
        self._ring = ring
        self._space = space
        self._peers = peers
        self._effects = effects
        # For texts: the time of a quarantine.
        self._quarantine = quarantine
        # Requests that have overtaken a document. Each one waits at most until the time next to it.
        self._postponed: dict[PeerName, tuple[SpaceRequest, float]] = {}

    @property
    def has_postponed(self) -> bool:
        """Whether requests wait for an answer."""
        return bool(self._postponed)

    def answer(
        self, source: PeerName, request: SpaceRequest, now: float, needs: Needs
    ) -> RingDocument | None:
        """Returns the document with the grant. None: the request was refused or postponed.

        This peer keeps the addresses that its own requests need. A request may have to wait for an
        address of the other family. Otherwise two peers with such requests could grant each other
        the same address again and again. Only a pod whose address is recorded comes first.
        """
        own, within = self._ring.own, request.within
        if own is None:
            self._deny(source, within, "owns no addresses there")
            return None
        if self._is_early(source, request):
            self._postponed[source] = request, now + ANSWER_S
            return None
        if not within.is_host and self._space.usable_count(within) <= needs.count:
            self._deny(source, within, self._refusal(within))
            return None
        kept = frozenset() if request.in_use else needs.named
        gift = self._space.gift(within, kept, self._size_for(source, within))
        epoch = max(request.epoch, self._ring.replicas.epoch_of(source))
        given = give(own, [gift], source, epoch) if gift is not None else own
        if given == own:
            self._deny(source, within, self._refusal(within))
            return None
        return given

    def due(self, now: float) -> Iterator[tuple[PeerName, SpaceRequest]]:
        """Yields the postponed requests that need no longer wait. Drops those that are too old.

        The answer to a request may change whether the next one is due.
        """
        for source, (request, until) in list(self._postponed.items()):
            if now >= until or not self._is_early(source, request):
                del self._postponed[source]
                if now < until and self._peers.is_reachable(source):
                    yield source, request

    def surplus(self, subnet: Prefix, peers: Container[PeerName]) -> RingDocument | None:
        """Returns the document with a grant to the smallest owner among `peers`, if this peer has
        over a quarter of the subnet free, and over three times what that one owns."""
        own, view, free = self._ring.own, self._ring.view, self._space.usable_count(subnet)
        if own is None or view is None or subnet.size < _SMALLEST_SHARED or 4 * free <= subnet.size:
            return None
        poor = [
            (size, peer)
            for peer, size in view.sizes().items()
            if 3 * size < free and peer in peers and self._ring.may_receive(peer)
        ]
        gift = self._space.gift(subnet) if poor else None
        if gift is None or gift.size * _SURPLUS_PARTS < subnet.size:
            return None
        _, peer = min(poor)
        return give(own, [gift], peer, self._ring.replicas.epoch_of(peer))

    def _size_for(self, source: PeerName, within: Prefix) -> int:
        """Returns an equal share, or twice what the peer owns if it needs more: a power of two."""
        segments = self._ring.view.within(within) if self._ring.view is not None else ()
        owned = sum([each.end - each.start for each in segments if each.owner == source])
        peers = max(len(self._peers.names) + 1, len(self._peers.registered))
        return 1 << max(within.size // peers, owned, _SMALLEST_GRANT).bit_length() - 1

    def _is_early(self, source: PeerName, request: SpaceRequest) -> bool:
        """Returns whether the request must wait for a document of its sender. That one shows that
        the sender's life has begun, or that it has listed an earlier grant in the same prefix."""
        if not self._ring.may_receive(source, request.epoch):
            return True
        grants = self._ring.own.grants if self._ring.own is not None else ()
        return any(grant.to == source and grant.prefix.overlaps(request.within) for grant in grants)

    def _refusal(self, within: Prefix) -> str:
        if within.is_host and within.address in self._space.used:
            return f"address {within} is in use"
        if within.is_host and within.address in self._space.quarantined:
            return f"address {within} was released and is quarantined for {self._quarantine}"
        if within.is_host and self._space.is_held(within.address):
            return f"a waiting request needs address {within}"
        return "no free addresses there"

    def _deny(self, source: PeerName, within: Prefix, reason: str) -> None:
        text = f"{self._peers.label(self._peers.me)}: {reason}"
        is_quarantined = within.is_host and within.address in self._space.quarantined
        self._effects.append(SendMessage(source, SpaceDenied(within, text, is_quarantined)))
