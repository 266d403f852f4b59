"""The current life of this peer.

If this peer finds that its life is over, it first registers its return in Coordination, so that
claims wait for it. Then it begins its next life, without blocks.
"""

from __future__ import annotations

import random

from weave_ipam.core.ring.lives import Lives
from weave_ipam.core.values.documents import Fence, Registration
from weave_ipam.core.values.effects import (
    Effect,
    Note,
    ReadFence,
    RegisterReturn,
    Severity,
    WriteFence,
)
from weave_ipam.core.values.peers import Peers
from weave_model.peer import PeerName
from weave_model.ring import FIRST, Ended, Epoch

# This peer cannot allocate addresses before Coordination has answered, so it asks again soon.
READ_AGAIN_S = 1.0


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
        # The life that this peer begins because it has lost its state or its registration.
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
    def is_registered(self) -> bool:
        """Whether Coordination has a registration of this peer. An earlier one needs no write."""
        return self._registered is not None or self._peers.me in self._peers.registered

    @property
    def lacks_registration(self) -> bool:
        """Whether Coordination lacks a later life of this peer. Other peers can register only the
        first one."""
        registered = self._peers.registered.get(self._peers.me)
        return (self.epoch or FIRST) > (registered.epoch if registered is not None else FIRST)

    @property
    def has_later_registration(self) -> bool:
        """Whether Coordination has a life of this peer that this process does not know."""
        return self.epoch is not None and self._last_registered > self.epoch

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
        self._wanted = Epoch(max(self._epoch, self._last_registered) + 1)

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

    def seen(self, fence: Fence) -> None:
        """The watch reports the fence of this peer, but not whether its return is registered. So
        it does not replace the first `read`."""
        if self._is_read:
            self.read(fence)
        else:
            self._lives.fence_read(fence)

    def read(self, fence: Fence | None, *, after_boot: Epoch | None = None) -> None:
        """Coordination has returned the fence of this peer. None: it has none. `after_boot` is the
        registered life, if the machine was off before this process started."""
        is_first, self._is_read = not self._is_read, True
        self._fenced = fence.epoch if fence is not None else FIRST
        if self._last_fence is not None:
            self._write_last(self._last_fence)
            return
        if fence is not None:
            self._lives.fence_read(fence)
        if is_first and after_boot is not None and after_boot < self._epoch and not self._is_over:
            self._end_unregistered()
        elif fence is not None and fence.epoch <= self._epoch and not fence.is_back:
            # A claim waits for a peer that registers in time.
            self._register(self._epoch)
        elif self._registered is None:
            self.register()

    def register(self) -> None:
        """Registers the current life in Coordination, if it is not over. So claims also wait for
        this peer if the claimant has never had contact with it."""
        if self.epoch is not None and not self.has_left:
            self._register(self.epoch)

    def registered(self, epoch: Epoch, found: Epoch) -> None:
        """Coordination has registered that this peer begins the life `epoch`. It had the life
        `found` before, and keeps the later one."""
        self._is_registering = False
        self._registered = max(epoch, found)
        if epoch <= self._epoch:
            return
        self._epoch = epoch
        if epoch > self._lives.before(self._peers.me) or epoch == self._wanted:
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

    def raced(self) -> None:
        """Another peer has written the fence of this one first. This peer reads it next."""
        self._effects.append(ReadFence(self._peers.me))

    def failed(self, now: float) -> None:
        """The shell cannot reach Coordination. `step` asks again soon."""
        self._is_registering = False
        self.deadline = now + READ_AGAIN_S * (1 + self._rng.random())

    def _end_unregistered(self) -> None:
        """A peer may have removed this one while it was off, without knowing the number of its
        life. Then no fence and no document ends this life."""
        self._wanted = Epoch(self._epoch + 1)
        self._lives.learn([Ended(self._peers.me, self._wanted)])
        text = (
            "Coordination has lost the registration of this peer, so other peers may own its"
            " addresses: it begins again without addresses and asks for new ones"
        )
        self._effects.append(Note(Severity.WARNING, text))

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
    def _last_registered(self) -> Epoch:
        """The watch of Coordination may be later than the answer to a registration."""
        watched = self._peers.registered.get(self._peers.me)
        return max(self._registered or FIRST, watched.epoch if watched is not None else FIRST)

    @property
    def _next(self) -> Epoch:
        return max(self._lives.before(self._peers.me), self._wanted)

    @property
    def _is_over(self) -> bool:
        return self._next > self._epoch and not self.has_left
