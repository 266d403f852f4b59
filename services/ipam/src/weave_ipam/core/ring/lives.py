"""The ended lives of all peers, including this one. Documents of an ended life do not count."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import islice

from weave_ipam.core.values.documents import Fence
from weave_ipam.core.values.effects import (
    Effect,
    Persist,
    WriteFence,
)
from weave_ipam.core.values.records import EndedOrderRecord, EndedRecord
from weave_model.peer import PeerName
from weave_model.ring import FIRST, Ended, Epoch, RingDocument

# Gossip also remembers only the last 4096 removals.
MAX_ENDED = 4096
# Peers check that Coordination still has the fences of this many removed peers.
MAX_LAST = 64
# The order of this many ended lives is stored. Some of these peers are back, so it is more.
MAX_ORDERED = 4 * MAX_LAST


class Lives:
    """The ended lives of all peers.

    `ended` has, for each removed peer, its first life that is not over. `changes` grows with each
    life that ends or is replaced. `fences` has the newest fence that this process read, for each
    removed peer.
    """

    def __init__(self, ended: Mapping[PeerName, Epoch], effects: list[Effect]) -> None:
        self.changes = 0
        self.ended = dict(ended)
        self.fences: dict[PeerName, Fence] = {}
        # The newest life of each peer, if it is not the first one and not over. It has written a
        # document or has registered. Gossip and Coordination may have lost both since.
        self.begun: dict[PeerName, Epoch] = {}
        # The peers in `ended` whose next life has written a document, in any family.
        self._writers: set[PeerName] = set()
        self._effects = effects

    def before(self, peer: PeerName) -> Epoch:
        """Returns the first life of the peer that is not over."""
        return self.ended.get(peer, FIRST)

    def is_over(self, writer: PeerName, document: RingDocument) -> bool:
        """Returns whether the life that wrote the document is over."""
        return document.epoch < self.ended.get(writer, FIRST)

    def has_begun(self, peer: PeerName) -> bool:
        """Returns whether the peer is in a later life than its first one, which is not over."""
        return peer in self.begun

    def is_removed(self, peer: PeerName) -> bool:
        """Returns whether a life of the peer is over, and no later one is known."""
        return peer in self.ended and peer not in self.begun

    def document_seen(self, writer: PeerName, epoch: Epoch) -> None:
        """Takes the life that wrote a document. All earlier lives of the writer are over."""
        self.learn([Ended(writer, epoch)])
        self.life_seen(writer, epoch)
        if epoch == self.ended.get(writer):
            self._writers.add(writer)

    def life_seen(self, peer: PeerName, epoch: Epoch) -> None:
        """Takes a life that has begun. Earlier ones keep their blocks until its first document."""
        if epoch > self.begun.get(peer, FIRST) and epoch >= self.before(peer):
            self.begun[peer] = epoch
            if epoch > self.before(peer):
                # The peer has lost its state, and with it its promises. So claims begin again.
                self.changes += 1

    def last_removed(self, me: PeerName) -> list[PeerName]:
        """Returns the other peers that were removed last and have written no document since, the
        newest one first."""
        removed = (p for p in reversed(self.ended) if p != me and p not in self._writers)
        return list(islice(removed, MAX_LAST))

    def fence_read(self, fence: Fence) -> bool:
        """Takes a fence from Coordination. Returns whether its ended life was not known before."""
        self.fences[fence.peer] = fence
        return self.learn([Ended(fence.peer, fence.epoch)])

    def repair(self, peer: PeerName, fence: Fence | None, me: PeerName) -> bool:
        """Writes the fence of a peer again if Coordination has returned an older one, or none.
        Returns whether it was lost."""
        written, ended = fence.epoch if fence is not None else FIRST, self.before(peer)
        if written < ended:
            self._effects.append(WriteFence(Fence(peer, ended, me), written))
        return written < ended

    def has_read(self, fence: Fence) -> bool:
        """Returns whether this process has read the same fence before."""
        known = self.fences.get(fence.peer)
        return known is not None and known._replace(is_back=fence.is_back) == fence

    def learn(self, ended: Iterable[Ended]) -> bool:
        """Stores ended lives. Returns whether any of them was not known before."""
        news = [each for each in ended if each.epoch > self.before(each.peer)]
        for each in news:
            self.ended.pop(each.peer, None)
            self._writers.discard(each.peer)
            if self.begun.get(each.peer, each.epoch) < each.epoch:
                del self.begun[each.peer]
            self.ended[each.peer] = each.epoch
            self._effects.append(Persist((EndedRecord(each.peer, each.epoch),)))
        while len(self.ended) > MAX_ENDED:
            oldest = next(iter(self.ended))
            del self.ended[oldest]
            self.begun.pop(oldest, None)
            self._writers.discard(oldest)
            self._effects.append(Persist((EndedRecord(oldest, FIRST),)))
        if news:
            order = EndedOrderRecord(tuple(self.ended)[-MAX_ORDERED:])
            self._effects.append(Persist((order,)))
        self.changes += len(news)
        return bool(news)
