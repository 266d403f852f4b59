"""Records the holdings of this peer in Coordination, see docs/adr/0036.

They answer claims while this peer is silent. So after its first record, this peer gains a block
only through another one.
"""

from __future__ import annotations

import math
import random
from collections.abc import Iterable, Mapping
from itertools import chain
from typing import NamedTuple

from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.ring.changes import Offer
from weave_ipam.core.ring.own_document import UNMATCHED, Receipt
from weave_ipam.core.takeover.claimant import Claimant
from weave_ipam.core.takeover.round import Round
from weave_ipam.core.values.documents import Fence, Holdings, Registration
from weave_ipam.core.values.effects import Effect, Persist, ReadFence, RecordHoldings
from weave_ipam.core.values.peers import Peers
from weave_ipam.core.values.records import BoundRecord
from weave_model.peer import PeerName
from weave_model.prefix import Prefix, coalesce, subtract
from weave_model.ring import Epoch

# A list in the holdings has at most this many prefixes.
MAX_PREFIXES = 32
# A new peer waits so long for its first blocks. Then one record is enough.
FIRST_BLOCK_S = 2.0
# Records without a gain are not urgent, and each write reaches all nodes. So the peers that lack
# one keep this mean distance, plus a part for each peer of the cluster.
SPACING_S, SPACING_PER_PEER_S = 0.25, 0.002
# Another writer may undo each of those records, for example a peer of 0.4.0.
REFRESH_AGAIN_S = 3.0
RETRY_S = 1.0
# If Coordination does not confirm the life of a donor, its grants wait for this time, or until its
# registration changes.
DOUBT_S = 60.0
# The pause after Coordination had no room for the holdings.
NO_ROOM_S = 600.0
_RANDOM_BITS = 20


class _Record(NamedTuple):
    """A record on its way, with the grants and the claims that wait for it."""

    epoch: Epoch
    stamp: int
    offers: list[Offer]
    rounds: list[Round]

    def is_in(self, own: Registration) -> bool:
        """Returns whether a registration is the result of this record, and not an older one."""
        return own.epoch == self.epoch and (own.holdings or self).stamp == self.stamp


class Recorder:
    """Writes one record at a time, for all families.

    `deadline` is the time of the next `step`. None: no step is needed before the next input.
    `granted` has the blocks that this peer lists as soon as it has recorded them.
    """

    def __init__(
        self,
        peers: Peers,
        pools: tuple[Pool, ...],
        claimants: tuple[Claimant, ...],
        rng: random.Random,
        effects: list[Effect],
    ) -> None:
        self.deadline: float | None = None
        self.granted: list[Prefix] = []
        # Whether a gain has waited for the last record in vain.
        self.is_blocked = False
        self._peers = peers
        self._pools = pools
        self._claimants = claimants
        self._rng = rng
        self._effects = effects
        self._running: _Record | None = None
        # The registration of this peer, from the watch or from the answer to a record.
        self._registration: Registration | None = None
        self._stamp = UNMATCHED
        self._retry_at = 0.0
        # The time of the next record if none is urgent before. None: Coordination is up to date.
        self._refresh_at: float | None = None
        self._refreshed_at = -math.inf
        self._unconfirmed: set[PeerName] = set()
        # The end of each doubt, and the registration that has caused it.
        self._doubted: dict[PeerName, tuple[float, Registration | None]] = {}
        # Whether the store says that this peer has begun a record.
        self._is_bound = False

    def start(self, *, is_bound: bool) -> None:
        """Takes the stored state."""
        self._is_bound = is_bound

    def watched(self) -> bool:
        """Takes the registrations from the watch. Returns whether `step` must run."""
        registered, doubts = self._peers.registered, len(self._doubted)
        before, self._registration = self._registration, registered.get(self._peers.me)
        self._doubted = {p: d for p, d in self._doubted.items() if d[1] == registered.get(p)}
        if not self._is_bound:
            self._bind(None)
        return before != self._registration or doubts != len(self._doubted)

    def step(self, now: float, wall: float, epoch: Epoch | None) -> None:
        """Begins a record if one is due. `epoch` is the life of this peer. None: it is not sure
        what it holds, so it must not record."""
        self.deadline, self.granted, self._unconfirmed = None, [], set()
        if epoch is None:
            return
        self._doubted = {peer: doubt for peer, doubt in self._doubted.items() if doubt[0] > now}
        waiting = [offer for pool in self._pools for offer in pool.ring.offers(epoch)]
        self._unconfirmed = {offer.donor for offer in waiting if not self._is_trusted(offer)}
        offers = [offer for offer in waiting if offer.donor not in self._unconfirmed]
        self.granted = [offer.grant.prefix for offer in offers]
        if self._running is not None:
            return
        claims = [claimant.round for claimant in self._claimants if claimant.round is not None]
        rounds = [each for each in claims if each.needs_record]
        due = now if offers or rounds else self._next_refresh(now, epoch)
        if due is not None and now >= max(due, self._retry_at):
            self._begin(_Record(epoch, self._next_stamp(wall), offers, rounds))
            return
        times = [max(due, self._retry_at)] if due is not None else []
        self.deadline = min((*times, *(end for end, _ in self._doubted.values())), default=None)

    def waits_for(self) -> str:
        """Returns why this peer cannot use a block that it was granted. Empty if there is none."""
        if self.granted and self.is_blocked:
            return "Coordination to record a granted block"
        names = ", ".join(map(self._peers.label, sorted(self._unconfirmed)))
        return f"{names} to be reachable and registered, as donor of a block" if names else ""

    def recorded(
        self,
        registered: Mapping[PeerName, Registration],
        fences: Iterable[Fence],
        now: float,
        *,
        is_local: bool,
    ) -> None:
        """Takes what Coordination had after the write.

        A claim on the space of a donor reads the holdings after the donor's life has ended. So if
        that life has not ended yet, each such claim will see this record. A missing fence
        may be a lost one, so the life must be registered, unless Coordination is a local file.
        """
        record, own = self._running, registered.get(self._peers.me)
        if record is None or own is None or not record.is_in(own):
            self.failed(now)
            return
        self._running, self._registration, self.is_blocked = None, own, False
        self._refresh_at = None if own.holdings is not None else now + NO_ROOM_S
        ended = {fence.peer: fence.epoch for fence in fences}
        for donor, life, _ in record.offers:
            latest = registered[donor].epoch if donor in registered else -1
            if max(latest, ended.get(donor, life)) > life or (latest < life and not is_local):
                self._doubted[donor] = now + DOUBT_S, registered.get(donor)
                self._effects.append(ReadFence(donor))
        offers = frozenset(offer for offer in record.offers if offer.donor not in self._doubted)
        is_complete = own.holdings is None or not subtract(self._used(), own.holdings.used)
        self._bind(Receipt(record.epoch, record.stamp if is_complete else UNMATCHED, offers))
        for each in record.rounds:
            each.returned(registered)

    def failed(self, now: float) -> None:
        """The record may be in Coordination or not. `step` begins another one soon."""
        record, self._running, self._refresh_at = self._running, None, None
        self.is_blocked = record is not None and bool(record.offers or record.rounds)
        self._retry_at = now + RETRY_S * (1 + self._rng.random())

    def _next_refresh(self, now: float, epoch: Epoch) -> float | None:
        if self._is_current(epoch):
            self._refresh_at = None
        elif self._refresh_at is None:
            registered = self._peers.registered.values()
            lacking = max(1, sum(each.holdings is None for each in registered))
            spacing = SPACING_S + SPACING_PER_PEER_S * len(registered)
            earliest = max(now, self._refreshed_at + REFRESH_AGAIN_S)
            self._refresh_at = self._refreshed_at = (
                earliest + lacking * spacing * self._rng.random()
            )
        is_new = any(pool.ring.own is None for pool in self._pools)
        if self._refresh_at is None or not is_new:
            return self._refresh_at
        return self._refresh_at + FIRST_BLOCK_S

    def _is_current(self, epoch: Epoch) -> bool:
        """Returns whether Coordination has the holdings that the documents of this peer name, or a
        later life, which takes none from this one."""
        own = self._registration
        if own is not None and own.epoch > epoch:
            return True
        if own is None or own.epoch != epoch or own.holdings is None:
            return False
        documents = [pool.ring.own for pool in self._pools if pool.ring.own is not None]
        is_named = all(document.stamp == own.holdings.stamp for document in documents)
        return is_named and own.holdings.used == self._used()

    def _next_stamp(self, wall: float) -> int:
        """Returns a stamp above all former ones of this peer. The clock gives that order if the
        documents lack a stamp. A copy of this machine gets other random bits."""
        former = [pool.ring.own.stamp for pool in self._pools if pool.ring.own is not None]
        lowest = max(int(wall * 1000) << _RANDOM_BITS, self._stamp, *former) + 1
        self._stamp = lowest + self._rng.getrandbits(_RANDOM_BITS)
        return self._stamp

    def _begin(self, record: _Record) -> None:
        blocks = [offer.grant.prefix for offer in record.offers]
        for claimant in self._claimants:
            ring, current = claimant.ring, claimant.round
            blocks += ring.held()
            blocks += [grant.prefix for grant in ring.own.grants] if ring.own is not None else []
            blocks += current.claim.prefixes if current is not None else ()
        holdings = Holdings(record.stamp, _few(blocks), self._used())
        if not self._is_bound:
            self._is_bound = True
            self._effects.append(Persist((BoundRecord(),)))
        me = self._peers.me
        registration = Registration(me, record.epoch, self._peers.nickname(me), holdings)
        donors = tuple(sorted({offer.donor for offer in record.offers}))
        self._running = record
        for each in record.rounds:
            each.record_begins()
        self._bind(None)
        self._effects.append(RecordHoldings(registration, donors, bool(record.rounds)))

    def _bind(self, receipt: Receipt | None) -> None:
        """Until its first record, this peer lists grants without one, and claims wait for it.
        Only Coordination knows of a record from before a loss of state."""
        own = self._registration
        is_bound = self._is_bound or own is None or own.holdings is not None
        for pool in self._pools:
            pool.ring.bind(receipt, is_bound=is_bound)

    def _is_trusted(self, offer: Offer) -> bool:
        """An old copy of Coordination may have the registration of a donor that was removed."""
        return self._peers.is_reachable(offer.donor) and offer.donor not in self._doubted

    def _used(self) -> tuple[Prefix, ...]:
        return _few(chain.from_iterable(pool.space.conflicting_prefixes() for pool in self._pools))


def _few(prefixes: Iterable[Prefix]) -> tuple[Prefix, ...]:
    """Returns at most `MAX_PREFIXES` prefixes that cover the given ones. It widens the smallest."""
    found = coalesce(prefixes)
    while len(found) > MAX_PREFIXES:
        smallest = min(each.size for each in found if each.length)
        found = coalesce(
            each.parent() if each.size == smallest and each.length else each for each in found
        )
    return tuple(found)
