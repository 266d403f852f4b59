"""A peer that has lost its state ends its life, see docs/adr/0018.

The other peers may send an old version of its document, or none. So it cannot know which blocks it
has granted. Its next life keeps only the addresses that its pods use, so that their routes stay.
The rest has no owner then. This peer claims it like the space of a removed peer.
"""

from __future__ import annotations

import enum

from weave_ipam.core.assembly import Parts
from weave_ipam.core.values.effects import Effect, Note, Persist, Severity
from weave_ipam.core.values.records import NameRecord
from weave_model.prefix import Prefix, overlap
from weave_model.ring import Ended, Epoch


class _Stage(enum.Enum):
    # There is no sign of a loss.
    SOUND = enum.auto()
    # This peer has run before, and its store does not have the state of that time.
    LOST = enum.auto()
    # This peer registers its next life in Coordination.
    RENEWING = enum.auto()


class Recovery:
    """The start with an empty or outdated store.

    `needs_adoption` says that pods may use addresses that the stored state lacks. Then the
    allocator waits for `adopt`. `is_new` says that the store has no state of this peer.
    """

    def __init__(
        self, parts: Parts, effects: list[Effect], *, needs_adoption: bool, is_new: bool
    ) -> None:
        self.needs_adoption = needs_adoption
        self._parts = parts
        self._effects = effects
        self._stage = _Stage.SOUND
        self._lacks_name = is_new

    @property
    def is_running(self) -> bool:
        """Whether this peer must not use or change its blocks yet."""
        return self.needs_adoption or self._stage is not _Stage.SOUND

    @property
    def is_renewing(self) -> bool:
        """Whether this peer waits until Coordination has registered its next life."""
        return self._stage is _Stage.RENEWING

    def adopted(self, *, has_addresses: bool) -> bool:
        """Ends the wait for `adopt`. `has_addresses` says whether any address was in use. Returns
        whether that shows a loss of state."""
        self.needs_adoption = False
        is_lost = has_addresses and self._lacks_name
        if is_lost:
            self._notice_loss()
        return is_lost

    def check_registration(self) -> bool:
        """Returns whether the registration shows a loss of state. After a reboot, no address in use
        shows it.

        The registration may be false. So a peer with documents keeps its life until a block moves,
        which only the registered life can bring about.
        """
        takeovers = self._parts.takeovers
        if not takeovers.own_life.has_later_registration:
            return False
        documents = [pool.ring.own for pool in self._parts.pools.values() if pool.ring.own]
        is_lost = takeovers.recorder.is_blocked or not documents or any(d.grants for d in documents)
        if is_lost:
            self._notice_loss()
        return is_lost

    def step(self, *, may_renew: bool) -> bool:
        """Continues the recovery. Returns whether the life of this peer must change, or has
        changed. `may_renew` says that the other peers have had time to send their documents, and
        that no other machine has this name."""
        parts = self._parts
        for pool in parts.pools.values():
            if pool.ring.replicas.take_outdated():
                self._notice_loss()
        if self._stage is _Stage.SOUND:
            self._store_name()
            return False
        epoch = parts.takeovers.own_life.epoch
        if epoch is None or self.needs_adoption or not may_renew or not self._has_rings():
            return False
        if self._stage is _Stage.LOST:
            self._stage = _Stage.RENEWING
            parts.takeovers.own_life.renew()
        else:
            self._stage = _Stage.SOUND
            self._begin(epoch)
            self._store_name()
        return True

    def _has_rings(self) -> bool:
        """Returns whether each family has a ring. If all peers have lost their state, they must
        create it first."""
        missing = [pool.ring for pool in self._parts.pools.values() if pool.ring.view is None]
        for ring in missing:
            ring.initial.want()
        return not missing

    def _notice_loss(self) -> None:
        # During a renewal, another document may name a life as late as the next one.
        self._stage = _Stage.LOST

    def _begin(self, epoch: Epoch) -> None:
        """Writes the first documents of the next life, and claims the space that they leave out."""
        parts = self._parts
        for pool in parts.pools.values():
            pool.refresh(None)
        for pool in parts.pools.values():
            ring, used = pool.ring, [Prefix.host(pool.family, each) for each in pool.space.used]
            # Other peers may recover, too. The space between their pods must not go to this peer:
            # each block there would cost a route on every node.
            around_pods = [each for each in ring.unowned() if overlap([each], used)]
            parts.takeovers.claimants[pool.family].want(ring.space_of(parts.peers.me) + around_pods)
            ring.renew(epoch, used)
        parts.lives.learn([Ended(parts.peers.me, epoch)])
        text = (
            "This peer has lost its state: it keeps the addresses of its pods, and gets its free"
            " ones back when no other peer may hold them"
        )
        self._effects.append(Note(Severity.WARNING, text))

    def _store_name(self) -> None:
        """Stores the name last. After a crash before this point, the next start recovers again."""
        if self._lacks_name and not self.needs_adoption:
            self._lacks_name = False
            self._effects.append(Persist((NameRecord(self._parts.peers.me),)))
