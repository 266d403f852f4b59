"""Schedules the probes of all peers' tunnels and evaluates the answers. No I/O, no clock.

Small probes test whether a peer answers. While it does, full-size probes test how large a packet
may be. The rate is limited per node, not per peer, see docs/adr/0008.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import takewhile

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.paths.liveness import MAX_TIMEOUT_S, Liveness, State
from weave_router.core.paths.mtu_hint import MtuHint
from weave_router.core.paths.path_mtu import PathMtu

# Interval for a path that is up. With many peers, the rate below makes it longer.
INTERVAL_S = 2.0
# Small probes of one node per second.
RATE = 20.0
# IP, ICMP echo and the token.
SMALL_BYTES = 64
# Later answers say nothing about the current path.
_MAX_AGE_S = 2 * MAX_TIMEOUT_S
TOKEN_BITS = 64
# With hundreds of peers the kernel gets a new tunnel later. Probes before that would be lost.
_SET_UP_S_PER_100 = 0.08


@dataclass(frozen=True, slots=True)
class Target:
    """Where probes of a peer go, and the smallest and largest size that the path may carry, in
    bytes.

    Without a `link`, routing decides. Without a `source`, they have the address of the device.
    `width`: the largest packet that is sent there without an MTU on the route; 0: the ceiling.
    `beyond`: an address behind this one, for probes that end on their way there.
    """

    link: str
    address: Prefix
    floor: int
    ceiling: int
    source: Prefix | None = None
    width: int = 0
    beyond: Prefix | None = None


@dataclass(frozen=True, slots=True)
class Probe:
    """A packet of `size` bytes. Its answer has the same `token`."""

    peer: PeerName
    target: Target
    size: int
    token: int


@dataclass(frozen=True, slots=True)
class Quality:
    """How a path carries small packets. It changes with each probe."""

    # 0: not measured yet.
    rtt_s: float = 0.0
    loss_percent: int = 0
    # When the last probe that got an answer was sent.
    passed_at: float = 0.0


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of the probes of one peer."""

    state: State = State.UNKNOWN
    # The verified MTU. 0: not known yet.
    mtu: int = 0
    # The MTU that both ends allow.
    limit: int = 0
    # Not even the smallest possible MTU of the overlay passes.
    too_small: bool = False
    # What this end would send without an MTU on the route. The other end may
    # carry less. 0: `limit`.
    width: int = 0
    # The last probe was lost.
    is_in_doubt: bool = False
    # Only probes that take the way of pods' packets are answered.
    is_by_pod: bool = False

    @property
    def is_silent(self) -> bool:
        """Whether the path is down and has not begun to answer again."""
        return self.state is State.DOWN and self.is_in_doubt


@dataclass(slots=True)
class _Path:
    target: Target
    liveness: Liveness
    mtu: PathMtu
    hint: MtuHint = field(default_factory=MtuHint)
    # The time of its valid entry in the queue. Negative: there is none yet.
    next_at: float = -1.0

    def has_moved(self, *, measures_mtu: bool) -> bool:
        """Computes the time of the next probe. Returns whether it is another one."""
        before, self.next_at = self.next_at, self.liveness.next_at
        if measures_mtu and self.liveness.state is State.UP:
            self.next_at = min(self.next_at, self.mtu.next_at, self.hint.next_at)
        return self.next_at != before

    @property
    def standing(self) -> tuple[State, bool, int, bool]:
        """The results that the choice of a path depends on."""
        known = self.liveness
        return known.state, known.is_in_doubt, self.mtu.mtu, self.mtu.too_small


@dataclass(slots=True)
class _Sent:
    peer: PeerName
    size: int
    at: float


@dataclass(slots=True)
class Prober:
    """Probes any number of peers. Times are seconds of a monotonic clock."""

    rng: random.Random
    # The shortest time between two probes of one peer. Above 0 there are no full-size probes.
    shortest_s: float = 0.0
    _paths: dict[PeerName, _Path] = field(default_factory=dict)
    _sent: dict[int, _Sent] = field(default_factory=dict)
    # These share a rate of their own, so that a path of a large cluster returns soon.
    _down: set[PeerName] = field(default_factory=set)
    # These have the shortest interval, however many peers there are.
    _watched: frozenset[PeerName] = frozenset()
    # Times and peers. An entry is void unless its time is the `next_at` of its path.
    _queue: list[tuple[float, PeerName]] = field(default_factory=list)
    # How often a verdict has changed.
    changes: int = 0
    _changed: set[PeerName] = field(default_factory=set)

    @property
    def interval_s(self) -> float:
        """The interval between small probes of one peer."""
        return max(INTERVAL_S, len(self._paths) / RATE)

    def follow(
        self,
        targets: Mapping[PeerName, Target],
        now: float,
        among: Iterable[PeerName] | None = None,
    ) -> None:
        """Probes exactly these peers from now on. With `among`, peers outside it stay as they are.
        If a target changed, its measurement starts again."""
        concerned = self._paths.keys() if among is None else self._paths.keys() & among
        for peer in concerned - targets.keys():
            del self._paths[peer]
            self._down.discard(peer)
            self.changes += 1
        fresh = {p: t for p, t in targets.items() if self._target(p) != t}
        count = len(self._paths) + sum(peer not in self._paths for peer in fresh)
        set_up_at = now + count // 100 * _SET_UP_S_PER_100
        spread_s = len(fresh) / RATE
        for peer, target in fresh.items():
            first_at = set_up_at + self.rng.uniform(0, spread_s)
            liveness = Liveness(self.rng, first_at, self.shortest_s)
            known = self._paths.get(peer)
            if known is not None and (known.target.link, known.target.address) == (
                target.link,
                target.address,
            ):
                liveness = known.liveness
            mtu = PathMtu(self.rng, target.floor, target.ceiling, now)
            self._paths[peer] = _Path(target, liveness, mtu)
            self._schedule(peer)

    def watch(self, peers: Collection[PeerName], now: float) -> None:
        """Probes these peers at the shortest interval from now on."""
        self._watched = frozenset(peers)
        for peer in self._watched & self._paths.keys():
            liveness = self._paths[peer].liveness
            if liveness.state is not State.DOWN and liveness.next_at > now + MAX_TIMEOUT_S:
                liveness.next_at = now + max(INTERVAL_S, self.shortest_s)
                self._schedule(peer)

    def hint(self, peer: PeerName, size: int, now: float) -> bool:
        """Tests the claim that no larger packets reach a peer. Returns whether it contradicts the
        MTU in use."""
        path = self._paths.get(peer)
        if path is None or path.liveness.state is not State.UP or path.mtu.too_small:
            return False
        size = max(size, path.target.floor)
        if size >= path.mtu.in_use:
            return False
        path.hint.take(size, now)
        self._schedule(peer)
        return True

    def due(self, now: float) -> list[Probe]:
        """The probes to send now. Before this, all answers that have arrived must go to
        `answered`."""
        probes: list[Probe] = []
        while self._queue and self._queue[0][0] <= now:
            at, peer = heapq.heappop(self._queue)
            path = self._paths.get(peer)
            if path is not None and path.next_at == at:
                was = path.standing
                probes += self._due_of(peer, path, now)
                self._note(peer, has_changed=path.standing != was)
                self._schedule(peer)
        self._forget(now)
        return probes

    def next_at(self) -> float | None:
        """When the next probe is due. None: never."""
        while self._queue:
            at, peer = self._queue[0]
            if peer in self._paths and self._paths[peer].next_at == at:
                return at
            heapq.heappop(self._queue)
        return None

    def sent(self, token: int, now: float) -> None:
        """A probe leaves now. Its RTT does not include the wait for those before it."""
        if token in self._sent:
            self._sent[token].at = now

    def addressee(self, token: int) -> PeerName | None:
        """The peer that a probe was sent to."""
        return self._sent[token].peer if token in self._sent else None

    def answered(self, token: int, now: float) -> None:
        """Takes the answer to a probe. Unknown tokens are ignored."""
        sent = self._sent.pop(token, None)
        path = self._paths.get(sent.peer) if sent is not None else None
        if sent is None or path is None:
            return
        was, before = path.liveness.state, path.standing
        if sent.size == SMALL_BYTES:
            interval_s = INTERVAL_S if sent.peer in self._watched else self.interval_s
            path.liveness.answered(now, now - sent.at, interval_s)
            if was is State.DOWN and path.liveness.state is State.UP:
                path.mtu.restart(now)
        else:
            path.mtu.answered(sent.size, now, self.interval_s)
            if path.hint.answered(sent.size, now) and sent.size < path.mtu.in_use:
                path.mtu.lower(sent.size, now)
        self._note(sent.peer, has_changed=path.standing != before)
        self._schedule(sent.peer)

    def take_changed(self) -> set[PeerName]:
        """The peers whose verdict a probe has changed since the last call."""
        taken, self._changed = self._changed, set()
        return taken

    def verdicts(self, among: Iterable[PeerName] | None = None) -> dict[PeerName, Verdict]:
        """The verdict on each peer, or on each of these that is probed."""
        return {
            peer: Verdict(
                path.liveness.state,
                path.mtu.mtu,
                path.mtu.limit,
                path.mtu.too_small,
                path.target.width,
                path.liveness.is_in_doubt,
            )
            for peer in (self._paths if among is None else among)
            if (path := self._paths.get(peer))
        }

    def quality(self, peer: PeerName) -> Quality:
        """The latest measurements of one peer."""
        path = self._paths.get(peer)
        if path is None:
            return Quality()
        return Quality(path.liveness.rtt_s, path.liveness.loss_percent, path.liveness.passed_at)

    def _note(self, peer: PeerName, *, has_changed: bool) -> None:
        if has_changed:
            self.changes += 1
            self._changed.add(peer)

    def _target(self, peer: PeerName) -> Target | None:
        path = self._paths.get(peer)
        return path.target if path is not None else None

    def _due_of(self, peer: PeerName, path: _Path, now: float) -> list[Probe]:
        probes = []
        if path.liveness.poll(now, max(INTERVAL_S, len(self._down) / RATE)):
            probes.append(self._probe(peer, path, SMALL_BYTES, now))
        if path.liveness.state is State.UP and not self.shortest_s:
            sizes = path.hint.poll(path.mtu.in_use, now)
            if path.hint.is_unanswered:
                # The path may be narrower than the hint says.
                path.mtu.check(now)
            sizes += (path.mtu.poll(now, self.interval_s),)
            probes += [self._probe(peer, path, size, now) for size in sizes if size]
        return probes

    def _probe(self, peer: PeerName, path: _Path, size: int, now: float) -> Probe:
        token = self.rng.getrandbits(TOKEN_BITS)
        self._sent[token] = _Sent(peer, size, now)
        return Probe(peer, path.target, size, token)

    def _schedule(self, peer: PeerName) -> None:
        path = self._paths[peer]
        if path.liveness.state is State.DOWN:
            self._down.add(peer)
        else:
            self._down.discard(peer)
        if path.has_moved(measures_mtu=not self.shortest_s):
            heapq.heappush(self._queue, (path.next_at, peer))

    def _forget(self, now: float) -> None:
        for token in list(takewhile(lambda t: now - self._sent[t].at > _MAX_AGE_S, self._sent)):
            del self._sent[token]
