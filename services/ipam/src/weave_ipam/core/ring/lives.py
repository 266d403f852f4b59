"""The ended lives of all peers, including this one.

Documents of an ended life do not count. If this peer finds that its own life is over, it first
registers its return in Coordination, so that claims wait for it. Then it begins its next life,
without blocks.
"""

from __future__ import annotations

import random
from collections.abc import Iterable, Mapping
from itertools import islice

from weave_ipam.core.documents import Fence, Registration
from weave_ipam.core.effects import (
    Effect,
    Note,
    Persist,
    ReadFence,
    RegisterReturn,
    Severity,
    WriteFence,
)
from weave_ipam.core.peers import Peers
from weave_ipam.core.records import EndedRecord
from weave_model.peer import PeerName
from weave_model.ring import FIRST, Ended, Epoch, RingDocument

# Gossip also remembers only the last 4096 removals.
MAX_ENDED = 4096
# Peers check that Coordination still has the fences of this many removed peers.
MAX_LAST = 64
# This peer cannot allocate addresses before Coordination has answered, so it asks again soon.
READ_AGAIN_S = 1.0


class Lives:
    """The ended lives of all peers.

    `ended` has, for each removed peer, its first life that is not over. `changes` grows with each
    life that ends. `fences` has the newest fence that this process read, for each removed peer.
    """

    def __init__(self, ended: Mapping[PeerName, Epoch], effects: list[Effect]) -> None:
        self.changes = 0
        self.ended = dict(ended)
        self.fences: dict[PeerName, Fence] = {}
        # The peers in `ended` whose next life has written a document, in any family.
        self._begun: set[PeerName] = set()
        self._effects = effects

    def before(self, peer: PeerName) -> Epoch:
        """Returns the first life of the peer that is not over."""
        return self.ended.get(peer, FIRST)

    def is_over(self, writer: PeerName, document: RingDocument) -> bool:
        """Returns whether the life that wrote the document is over."""
        return document.epoch < self.ended.get(writer, FIRST)

    def has_begun(self, peer: PeerName) -> bool:
        """Returns whether a life of the peer is over, and the next one has written a document."""
        return peer in self._begun

    def document_seen(self, writer: PeerName, epoch: Epoch) -> None:
        """Takes the life that wrote a document. All earlier lives of the writer are over."""
        self.learn([Ended(writer, epoch)])
        if epoch == self.ended.get(writer):
            self._begun.add(writer)

    def last_removed(self, me: PeerName) -> list[PeerName]:
        """Returns the other peers that were removed last and are not back, the newest one first."""
        removed = (peer for peer in reversed(self.ended) if peer != me and peer not in self._begun)
        return list(islice(removed, MAX_LAST))

    def fence_read(self, fence: Fence) -> bool:
        """Takes a fence from Coordination. Returns whether its ended life was not known before."""
        self.fences[fence.peer] = fence
        return self.learn([Ended(fence.peer, fence.epoch)])

    def has_read(self, fence: Fence) -> bool:
        """Returns whether this process has read the same fence before."""
        known = self.fences.get(fence.peer)
        return known is not None and known._replace(is_back=fence.is_back) == fence

    def learn(self, ended: Iterable[Ended]) -> bool:
        """Stores ended lives. Returns whether any of them was not known before."""
        news = [each for each in ended if each.epoch > self.before(each.peer)]
        for each in news:
            self.ended.pop(each.peer, None)
            self._begun.discard(each.peer)
            self.ended[each.peer] = each.epoch
            self._effects.append(Persist((EndedRecord(each.peer, each.epoch),)))
        while len(self.ended) > MAX_ENDED:
            oldest = next(iter(self.ended))
            del self.ended[oldest]
            self._begun.discard(oldest)
            self._effects.append(Persist((EndedRecord(oldest, FIRST),)))
        self.changes += len(news)
        return bool(news)


class OwnLife:
    """The current life of this peer. `deadline` is the time of the next `step`. None: no step is
    needed before the next input."""

    def __init__(
        self, peers: Peers, lives: Lives, rng: random.Random, effects: list[Effect]
    ) -> None:
        self.deadline: float | None = 0.0
        # This peer has left the cluster. Only a restart begins another life.
        self.has_left = False
        # The epoch of this peer's fence in Coordination. `FIRST` if there is none.
        self._fenced = FIRST
        self._epoch = FIRST
        # The life that this peer begins because it has lost its state.
        self._wanted = FIRST
        self._peers = peers
        self._lives = lives
        self._rng = rng
        self._effects = effects
        self._is_read = False
        self._is_registering = False
        # The fence that this peer writes because it leaves. None: Coordination has it, or this peer
        # does not leave.
        self._last_fence: Fence | None = None
        # The life that Coordination has registered. None: not known.
        self._registered: Epoch | None = None

    @property
    def epoch(self) -> Epoch | None:
        """The life that writes the documents of this peer. None: this peer does not know yet
        whether it is over."""
        return self._epoch if self._is_read and not self._is_over else None

    @property
    def is_announced(self) -> bool:
        """Whether this peer has left, and Coordination knows it."""
        return self.has_left and self._last_fence is None

    def check(self) -> None:
        """Makes the next `step` read the fence of this peer again. The caller uses it if this peer
        may have been removed."""
        self.deadline = 0.0

    def renew(self) -> None:
        """Makes the next `step` register a life that is later than all known ones."""
        registered = self._peers.registered.get(self._peers.me)
        self._wanted = Epoch(max(self._epoch, registered.epoch if registered else FIRST) + 1)

    def step(self, now: float, written: Epoch) -> None:
        """Sends the next question to Coordination if it is due. `written` is the life that wrote
        the stored documents of this peer."""
        if written > self._epoch:
            # After a loss of state, this peer may have registered an earlier life.
            self._epoch = written
            self.register()
        if self._is_over and not self._is_registering and self.deadline is None:
            self.deadline = now
        if self.deadline is None or now < self.deadline:
            return
        self.deadline = None
        if self._is_over and self._is_read:
            self._is_registering = True
            self._register(self._next)
        else:
            self._effects.append(ReadFence(self._peers.me))

    def read(self, fence: Fence | None) -> None:
        """Coordination has returned the fence of this peer. None: it has none."""
        self._is_read = True
        self._fenced = fence.epoch if fence is not None else FIRST
        if self._last_fence is not None:
            self._write_last(self._last_fence)
            return
        if fence is not None:
            self._lives.fence_read(fence)
        if fence is not None and fence.epoch <= self._epoch and not fence.is_back:
            # Coordination has lost the registration, and then another peer wrote the fence again.
            self._register(self._epoch)
        elif self._registered is None:
            self.register()

    def register(self) -> None:
        """Registers the current life in Coordination, if it is not over. So claims also wait for
        this peer if the claimant has never had contact with it."""
        if self.epoch is not None and not self.has_left:
            self._register(self.epoch)

    def registered(self, epoch: Epoch) -> None:
        """Coordination has registered that this peer begins the life `epoch`."""
        self._is_registering = False
        self._registered = epoch
        if epoch <= self._epoch:
            return
        self._epoch = epoch
        if epoch > self._lives.before(self._peers.me):
            return  # This peer was not removed.
        fence = self._lives.fences.get(self._peers.me)
        by = f" by {self._peers.label(fence.claimant)}" if fence and fence.epoch == epoch else ""
        text = f"This peer was removed{by}: it begins again without addresses and asks for new ones"
        self._effects.append(Note(Severity.WARNING, text))

    def leave(self, receiver: PeerName) -> Ended:
        """Ends the current life permanently, and returns it. The peer must have no blocks any more:
        `receiver` got them. Idempotent."""
        self.has_left = True
        ended = Ended(self._peers.me, Epoch(self._epoch + 1))
        # Other peers may never get the last document of this peer. They can read this fence
        # instead, and learn from it which peer to ask about the blocks.
        self._last_fence = Fence(ended.peer, ended.epoch, claimant=receiver)
        self._write_last(self._last_fence)
        self._lives.learn([ended])
        return ended

    def written(self) -> None:
        """Coordination knows that this peer has left."""
        self._last_fence = None

    def failed(self, now: float) -> None:
        """The shell cannot reach Coordination. `step` asks again soon."""
        self._is_registering = False
        self.deadline = now + READ_AGAIN_S * (1 + self._rng.random())

    def _register(self, epoch: Epoch) -> None:
        others = tuple(
            Registration(peer, FIRST, self._peers.nickname(peer))
            for peer in self._peers.unregistered()
            if peer not in self._lives.ended
        )
        nickname = self._peers.nickname(self._peers.me)
        self._effects.append(RegisterReturn(epoch, nickname, others))

    def _write_last(self, fence: Fence) -> None:
        """Writes the fence, unless another peer has removed this one in the meantime."""
        if self._fenced >= fence.epoch:
            self.written()
        else:
            self._effects.append(WriteFence(fence, self._fenced))

    @property
    def _next(self) -> Epoch:
        return max(self._lives.before(self._peers.me), self._wanted)

    @property
    def _is_over(self) -> bool:
        return self._next > self._epoch and not self.has_left
