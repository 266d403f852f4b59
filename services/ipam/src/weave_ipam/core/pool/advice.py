"""The rough count of free addresses that each peer publishes. It decides which
peers are asked for blocks, and which peer gets those of a leaving one.

The count is late and rounded, so that it rarely changes. A wrong choice costs one refused request.
"""

from __future__ import annotations

from weave_ipam.core.pool.space import Space
from weave_ipam.core.values.documents import TOPIC_SPACE, SpaceAdvice, family_key
from weave_ipam.core.values.effects import Effect, Publish
from weave_model.peer import PeerName
from weave_model.prefix import Prefix

INTERVAL_S = 5.0
# The largest power of two in 64 bits. An IPv6 block can have more addresses.
MAX_ADVICE = 1 << 63


class Advice:
    """The counts that the peers have published for one family."""

    def __init__(self, effects: list[Effect]) -> None:
        # A leaving peer publishes this. Otherwise two leaving peers could grant their blocks to
        # each other.
        self._is_leaving = False
        self._effects = effects
        self._others: dict[PeerName, SpaceAdvice] = {}
        # None until this process has published a count. An older process may have published a
        # higher one.
        self._published: SpaceAdvice | None = None
        self._next_at = 0.0
        self._counted = -1
        self._waits = False

    def leave(self) -> None:
        """From now on this peer publishes that it leaves and has no free addresses."""
        self._is_leaving = True

    def receive(self, writer: PeerName, advice: SpaceAdvice) -> None:
        """Takes the count of another peer."""
        self._others[writer] = advice

    def forget(self, writer: PeerName) -> None:
        """The peer has departed."""
        self._others.pop(writer, None)

    def free(self, peer: PeerName) -> int | None:
        """Returns the free addresses of a peer by its last count. None: it has published none."""
        advice = self._others.get(peer)
        return advice.free if advice is not None else None

    @property
    def leavers(self) -> frozenset[PeerName]:
        """The other peers that leave the cluster."""
        return frozenset(peer for peer, advice in self._others.items() if advice.leaving)

    @property
    def deadline(self) -> float | None:
        """The time at which `publish` must run. None: it need not run before the next input."""
        return self._next_at if self._waits else None

    def publish(self, space: Space, subnet: Prefix, now: float) -> None:
        """Publishes the free addresses of the default subnet if the rounded count has changed.

        It publishes at most once in `INTERVAL_S`. But if this peer leaves, or has no free address
        any more, it publishes that at once.
        """
        begins_to_leave = self._is_leaving and not (self._published and self._published.leaving)
        if self._counted == space.changes and not self._waits and not begins_to_leave:
            return
        self._counted = space.changes
        free = 0 if self._is_leaving else space.usable_count(subnet)
        coarse = min(1 << free.bit_length() - 1, MAX_ADVICE) if free else 0
        advice = SpaceAdvice(coarse, self._is_leaving)
        is_due = now >= self._next_at or begins_to_leave or not free
        self._waits = advice != self._published and not is_due
        if advice != self._published and is_due:
            # The first count is 0 if this peer has not listed its blocks yet.
            pause = INTERVAL_S if free or self._published is not None else 0.0
            self._published, self._next_at = advice, now + pause
            self._effects.append(Publish(TOPIC_SPACE, family_key(subnet.family), advice))
