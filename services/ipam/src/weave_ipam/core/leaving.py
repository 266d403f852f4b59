"""Grants all blocks to other peers when this peer leaves permanently. The caller gets the answer
when the receivers have them.
"""

from __future__ import annotations

from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.ring.own_life import OwnLife
from weave_ipam.core.values.clock import earlier
from weave_ipam.core.values.effects import Answer, Effect, RequestId
from weave_ipam.core.values.peers import Peers
from weave_ipam.core.values.results import Left
from weave_model.errors import NotReady
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_model.ring import FIRST, Grant

# A restart of a peer is shorter than this time.
ABSENCE_S = 5.0
# The registration of a receiver may fail. Then this peer repeats it after this time.
REGISTER_AGAIN_S = 2.0


class Leaving:
    """Grants all blocks to other peers when this peer leaves the cluster. Once it has begun, there
    is no way back in this process."""

    def __init__(
        self, peers: Peers, pools: tuple[Pool, ...], life: OwnLife, effects: list[Effect]
    ) -> None:
        self.is_leaving = False
        self._peers = peers
        self._pools = pools
        self._life = life
        self._effects = effects
        self._requests: list[RequestId] = []
        self._handed = 0
        # The last peer that got blocks. None: there was none.
        self._last_receiver: PeerName | None = None
        # For each family, the last receiver that this peer has tried to register in Coordination.
        self._introduced: dict[Family, PeerName] = {}
        self._registers_at: float | None = None
        # The time at which the requests fail, because all receivers of the blocks are unreachable.
        # None: a receiver is reachable, or there is no receiver.
        self._fails_at: float | None = None

    @property
    def deadline(self) -> float | None:
        """The time of the next `step`. None: no step is needed before the next input."""
        return earlier(self._fails_at, self._registers_at)

    @property
    def is_asked(self) -> bool:
        """Whether a request waits for `decide`."""
        return bool(self._requests) and not self.is_leaving

    def ask(self, request: RequestId) -> None:
        """Adds a request. All requests wait for the same end."""
        self._requests.append(request)
        self._introduced.clear()

    def decide(self) -> bool:
        """Begins to leave, or refuses the requests. Returns whether this peer leaves.

        The last peer of a cluster can always leave.
        """
        owned = [pool for pool in self._pools if not self._is_empty(pool)]
        if self._peers.collision:
            self._answer(NotReady(self._peers.collision))
        elif not self._is_last() and not all(map(self._receiver, owned)):
            self._answer(NotReady("no reachable peer can take over the addresses"))
        else:
            self.is_leaving = True
            for pool in self._pools:
                pool.advice.leave()
        return self.is_leaving

    def cancel(self, request: RequestId) -> bool:
        """Forgets a request. A peer that leaves continues. Returns False if it does not wait."""
        if request in self._requests:
            self._requests.remove(request)
            return True
        return False

    def waits_for(self, request: RequestId) -> str:
        """Returns what the request waits for. Empty if it does not wait here."""
        if request not in self._requests:
            return ""
        receivers = sorted({str(grant.to) for pool in self._pools for grant in self._grants(pool)})
        if receivers:
            return f"peers {', '.join(receivers)} to take over the addresses"
        if self._life.has_left:
            return "Coordination to record that this peer has left"
        for receiver in self._introduced.values():
            if receiver not in self._peers.registered:
                return f"Coordination to register {self._peers.label(receiver)}"
        return "a reachable peer that takes over the addresses"

    def step(self, now: float, *, may_grant: bool) -> bool:
        """Grants all blocks to other peers, and answers the requests when the receivers have listed
        them. Returns whether anything has changed."""
        if self._registers_at is not None and now >= self._registers_at:
            self._registers_at = None
            self._introduced.clear()
        if not self.is_leaving or not may_grant:
            self._fails_at = None
            return False
        moved = False
        for pool in self._pools:
            own = pool.ring.own
            receiver = self._receiver(pool) if own is not None and own.blocks else None
            if receiver is not None and self._introduce(pool, receiver, now):
                handed, self._last_receiver = pool.hand_over(receiver), receiver
                self._handed += handed
                moved |= handed > 0
        if self._requests and (self._is_last() or all(map(self._is_empty, self._pools))):
            moved |= self._end()
        self._give_up(now)
        return moved

    def _introduce(self, pool: Pool, receiver: PeerName, now: float) -> bool:
        """Registers a new peer, so that claims wait for it. Returns whether they do already."""
        ring = pool.ring
        is_new = receiver not in ring.owners and ring.replicas.epoch_of(receiver) == FIRST
        if not is_new or receiver in self._peers.registered:
            return True
        # Each family may have another receiver.
        if receiver not in self._introduced.values():
            self._life.register()
            self._registers_at = now + REGISTER_AGAIN_S
        self._introduced[pool.family] = receiver
        return False

    def _end(self) -> bool:
        """Ends the life of this peer, and then answers the requests. Returns whether anything has
        changed.

        If other peers own its addresses now, Coordination must know that first. Otherwise a peer
        that was off in the meantime could take the same addresses.
        """
        life = self._life
        begins = not life.has_left
        if begins:
            ended = life.leave(self._last_receiver or self._owner())
            # Claims do not wait for a peer whose document ends its own life.
            for pool in self._pools:
                pool.ring.claim(None, (ended,))
        if self._owners() and not life.is_announced:
            return begins
        self._answer(Left(self._handed))
        return True

    def _answer(self, outcome: Left | NotReady) -> None:
        self._effects.extend(Answer(request, outcome) for request in self._requests)
        self._requests.clear()

    def _give_up(self, now: float) -> None:
        """Answers the requests with an error if all receivers of the blocks stay unreachable.

        The receivers may already own the blocks, so this peer cannot grant them to another one.
        """
        receivers = {grant.to for pool in self._pools for grant in self._grants(pool)}
        if not self._requests or not receivers or receivers & self._peers.reachable:
            self._fails_at = None
        elif self._fails_at is None:
            self._fails_at = now + ABSENCE_S
        elif now >= self._fails_at:
            names = ", ".join(map(self._peers.label, sorted(receivers)))
            text = (
                f"{names} got the addresses, but is unreachable. Start that peer again, or remove"
                " it with `weave rmpeer` on another node. Then repeat this command"
            )
            self._answer(NotReady(text))
            self._fails_at = None

    def _receiver(self, pool: Pool) -> PeerName | None:
        """Returns the peer that gets the blocks. None: there is no such peer.

        The peer is reachable, is not removed and does not leave. The smallest owner of a part of
        the ring is preferred, so that no peer collects the blocks of all that leave.
        """
        view = pool.ring.view
        staying = set(filter(pool.ring.may_receive, self._peers.reachable - pool.advice.leavers))
        sizes = view.sizes() if view is not None else {}
        owners = sizes.keys() & staying
        return min(owners or staying, key=lambda peer: (sizes.get(peer, 0), peer), default=None)

    def _is_last(self) -> bool:
        """Returns whether there is no other peer, neither in the mesh nor in the ring."""
        return self._peers.is_alone and not self._owners()

    def _owner(self) -> PeerName:
        """Returns an owner of blocks, or this peer if there is none.

        An owner knows the others. One of them may have got the blocks of this peer earlier.
        """
        owners = self._owners()
        return min(owners & self._peers.reachable or owners, default=self._peers.me)

    def _owners(self) -> set[PeerName]:
        views = [pool.ring.view for pool in self._pools]
        owners = {owner for view in views if view is not None for owner in view.sizes()}
        return owners - {self._peers.me}

    def _is_empty(self, pool: Pool) -> bool:
        own = pool.ring.own
        return own is None or not (own.blocks or own.grants)

    def _grants(self, pool: Pool) -> tuple[Grant, ...]:
        return pool.ring.own.grants if pool.ring.own is not None else ()
