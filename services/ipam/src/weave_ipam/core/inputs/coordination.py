"""The inputs from Coordination: fences, registrations and the first ring."""

from __future__ import annotations

import math
from collections.abc import Iterable

from weave_ipam.core.assembly import Parts
from weave_ipam.core.steps.progress import Progress
from weave_ipam.core.takeover.fence_check import CHECK_S
from weave_ipam.core.values.documents import Fence, Registration
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_model.ring import FIRST, Epoch, Genesis

# With the longest names, the list of registrations is full at about this length. Then each
# registration drops others, so a peer must not register again at once each time.
MAY_BE_FULL = 200


class CoordinationInputs:
    """Each method takes one input with the current time, as `Allocator` explains."""

    def __init__(self, parts: Parts, progress: Progress, *, has_rebooted: bool) -> None:
        self._has_rebooted = has_rebooted
        self._peers = parts.peers
        self._pools = parts.pools
        self._lives = parts.lives
        self._own_life = parts.takeovers.own_life
        self._removals = parts.takeovers.removals
        self._fence_check = parts.takeovers.fence_check
        self._recorder = parts.takeovers.recorder
        self._claimants = tuple(parts.takeovers.claimants.values())
        self._progress = progress
        self._may_register_at = -math.inf

    def fence_read(
        self, peer: PeerName, fence: Fence | None, now: float, registered: Epoch = FIRST
    ) -> None:
        """Answers `ReadFence`. `fence` is None if Coordination has no fence of the peer.
        `registered` is its registered life. It counts only for this peer itself."""
        self._progress.advance(now)
        self._progress.run()
        if peer == self._peers.me:
            self._own_life.read(fence, after_boot=registered if self._has_rebooted else None)
        elif fence is not None and self._is_unconfirmed(fence):
            self._fence_check.read(peer, fence)
        else:
            self._removals.read(peer, fence)
            self._fence_check.read(peer, fence)
            for claimant in self._claimants:
                claimant.fence_read(peer, fence)
            if fence is not None:
                self._lives.fence_read(fence)
        self._progress.touch()

    def own_fence_seen(self, fence: Fence, now: float) -> None:
        """The watch of Coordination reports the fence of this peer, without `is_back`."""
        self._progress.advance(now)
        self._progress.run()
        self._own_life.seen(fence)
        self._progress.touch()

    def fence_written(self, fence: Fence, now: float) -> None:
        """Answers `WriteFence`: Coordination has this fence now."""
        self._progress.advance(now)
        self._progress.run()
        if fence.peer == self._peers.me:
            self._own_life.written()
        else:
            self._removals.written(fence)
        self._progress.touch()

    def fence_raced(self, peer: PeerName, now: float) -> None:
        """Answers `WriteFence`: the current fence has another epoch than expected."""
        self._progress.advance(now)
        if peer == self._peers.me:
            self._own_life.raced()
        else:
            self._removals.raced(peer)

    def fence_failed(self, peer: PeerName, reason: str, now: float) -> None:
        """Answers `ReadFence`, `WriteFence` and `RegisterReturn`: the shell cannot reach
        Coordination."""
        self._progress.advance(now)
        if peer == self._peers.me:
            self._own_life.failed(self._progress.now)
        else:
            self._removals.failed(peer, reason)
        self._progress.touch()

    def return_registered(self, epoch: Epoch, now: float, found: Epoch = FIRST) -> None:
        """Answers `RegisterReturn`: Coordination knows that this peer is back. `found` is the life
        that was registered before."""
        self._progress.advance(now)
        self._own_life.registered(epoch, found)
        self._progress.touch()

    def holdings_recorded(
        self,
        registrations: Iterable[Registration],
        fences: Iterable[Fence],
        now: float,
        *,
        is_local: bool = False,
    ) -> None:
        """Answers `RecordHoldings` with the registrations, and the fences of its donors.
        `is_local` says that other machines do not share this Coordination."""
        self._progress.advance(now)
        registered = {each.peer: each for each in registrations}
        for each in registered.values():
            self._lives.life_seen(each.peer, each.epoch)
        self._recorder.recorded(registered, fences, self._progress.now, is_local=is_local)
        self._progress.touch()

    def holdings_failed(self, now: float) -> None:
        """Answers `RecordHoldings`: the shell cannot reach Coordination."""
        self._progress.advance(now)
        self._recorder.failed(self._progress.now)
        self._progress.touch()

    def peers_registered(self, registrations: Iterable[Registration], now: float) -> None:
        """Coordination has these registrations now. The shell calls it after each change."""
        self._progress.advance(now)
        was_registered = self._own_life.is_registered
        self._peers.register(registrations)
        for each in self._peers.registered.values():
            self._lives.life_seen(each.peer, each.epoch)
        if self._own_life.lacks_registration and self._progress.now >= self._may_register_at:
            if len(self._peers.registered) >= MAY_BE_FULL:
                self._may_register_at = self._progress.now + CHECK_S * len(self._peers.registered)
            self._own_life.register()
        if self._recorder.watched():
            self._progress.touch()
        if self._own_life.is_registered != was_registered or self._own_life.has_later_registration:
            self._progress.touch()

    def genesis_agreed(self, family: Family, genesis: Genesis, now: float) -> None:
        """Answers `ProposeGenesis` with the first ring in Coordination. The shell may also call it
        without a `ProposeGenesis`."""
        self._progress.advance(now)
        pool = self._pools.get(family)
        if pool is not None and pool.ring.initial.agree(genesis):
            pool.ring.touch()

    def _is_unconfirmed(self, fence: Fence) -> bool:
        """Returns whether only Coordination says that a peer on a Node was removed.

        Each node can write a fence, and the pods of that peer may run. A true removal also shows
        in the mesh: the claim names it, and then gossip forgets the peer. If the remover fails
        before that, the deleted Node or the operator begins the removal again.
        No claim may name a peer without blocks, but that peer has no routes to lose.
        """
        peer, lives = fence.peer, self._lives
        rings = [pool.ring for pool in self._pools.values()]
        if all(ring.view is not None and not ring.space_of(peer) for ring in rings):
            return False
        info = self._peers.info(peer)
        is_news = fence.epoch > lives.before(peer) and not lives.is_removed(peer)
        return is_news and bool(info and info.node_uid) and not self._removals.is_fencing(peer)
