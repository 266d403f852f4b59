"""One simulated node: the allocator, a store that survives it, its callers and its containers."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import NamedTuple

from tests.sim.scheduler import Scheduler
from tests.sim_ipam.alarm import Alarm
from tests.sim_ipam.call import Call, Outcome
from tests.sim_ipam.coordination import Coordination
from tests.sim_ipam.coordination_client import CoordinationClient
from tests.sim_ipam.effect_queue import EffectQueue
from tests.sim_ipam.journal import Journal
from tests.sim_ipam.mesh import Mesh
from tests.sim_ipam.replica import DocumentId, Replica, Stored
from tests.sim_ipam.seen_documents import SeenDocuments
from weave_ipam.core.allocator import Allocator
from weave_ipam.core.inputs.coordination import CoordinationInputs
from weave_ipam.core.values.documents import TOPICS_NEEDED, Message
from weave_ipam.core.values.effects import (
    Answer,
    Effect,
    Note,
    Persist,
    Publish,
    Quarantine,
    RemovePeer,
    RequestId,
    RingChanged,
    SendMessage,
)
from weave_ipam.core.values.options import Options
from weave_ipam.core.values.records import Record, State
from weave_ipam.core.values.results import Allocated, Claimed, InUse, PeerInfo
from weave_ipam.testing.stored_state import with_records
from weave_model.attachment import AttachmentKey
from weave_model.peer import PeerName


@dataclass(slots=True)
class Speed:
    """The durations of actions on a node, in seconds."""

    commit_s: float = 0.0
    coordination_s: float = 0.0
    start_s: float = 0.0
    # The list of peers has its own stream. If this is not 0, it begins after about this time.
    peers_s: float = 0.0
    # Whether the stored documents of other peers come before those of gossip. Otherwise there are
    # none.
    replays: bool = True


class Disk(NamedTuple):
    """The stores of ipam and gossip at one time."""

    state: State
    replica: Replica
    seen: SeenDocuments


class Peer:
    """A machine with ipam. It may be killed between any two effects."""

    def __init__(
        self,
        options: Options,
        scheduler: Scheduler,
        mesh: Mesh,
        coordination: Coordination,
        rng: random.Random,
        speed: Speed,
        disk: Disk | None = None,
    ) -> None:
        """With a `disk`, the machine is a copy of another one."""
        self.options = options
        self.state: State = State() if disk is None else disk.state
        self._seen = SeenDocuments(None if disk is None else disk.seen.documents)
        self.allocator: Allocator | None = None
        # The containers on the node, as the kernel knows them.
        self.containers: dict[AttachmentKey, InUse] = {}
        self.calls: dict[RequestId, Call] = {}
        self.notes: list[str] = []
        self.quarantined: list[Quarantine] = []
        self.views = 0
        # Gets all effects of this peer, if it is set.
        self.journal: Journal | None = None
        # This is added to the time that the allocator gets.
        self.clock_offset = 0.0
        self._scheduler = scheduler
        self._mesh = mesh
        self._rng = rng
        self._speed = speed
        self._effects = EffectQueue(rng, self._perform, self._commit)
        self._life = 0
        self._requests = 0
        self._sees_peers = True
        self._boot_generation = 0
        self._alarm = Alarm(scheduler, self.tick)
        self.replica: Replica = mesh.add(options.name, self, disk.replica if disk else None)
        self._fences: CoordinationClient
        self.use(coordination)

    def use(self, coordination: Coordination) -> None:
        """Uses this Coordination from now on, and watches it."""
        self._fences = CoordinationClient(self.name, coordination, self._soon, self._tell)
        coordination.watches.setdefault(self.name, []).append(self._records_changed)

    @property
    def name(self) -> PeerName:
        return self.options.name

    @property
    def now(self) -> float:
        """The time of this node's clock."""
        return 1_700_000_000.0 + self._scheduler.now + self.clock_offset

    def disk(self) -> Disk:
        """Returns a copy of the disk."""
        return Disk(self.state, self.replica.image(), SeenDocuments(self._seen.documents))

    # Life of the service

    def start(self, *, has_rebooted: bool = False) -> None:
        """Starts the service with the contents of its store."""
        self._life += 1
        rng = random.Random(self._rng.getrandbits(64))
        if has_rebooted:
            self._boot_generation = self.state.generation
        # As in the real service, a reboot counts until the next allocation.
        has_rebooted |= self._boot_generation >= self.state.generation
        options = replace(
            self.options, has_rebooted=has_rebooted, boot_generation=self._boot_generation
        )
        self.allocator = Allocator(options, self.state, rng, self.now)
        for (topic, writer, key), value in self._seen.replay(self.state.ended).items():
            self.allocator.gossip.document_received(topic, writer, key, value, self.now)
        self._fences.begin_watch()
        self._later(self._speed.start_s, self._feed)
        self._sees_peers = self._speed.peers_s == 0
        if not self._sees_peers:
            self._later(self._speed.peers_s, self._watch_peers)
        self._stir()

    def crash(self) -> None:
        """Kills the service between any two effects. Containers keep running."""
        self._life += 1
        self.allocator = None
        self._effects.clear()
        self._alarm.stop()
        self._alarm = Alarm(self._scheduler, self.tick)
        self.calls.clear()

    def lose_state(self) -> None:
        """Empties the store of the service. Gossip keeps its state."""
        assert self.allocator is None
        self.state, self._boot_generation, self._seen = State(), 0, SeenDocuments()

    def _watch_peers(self) -> None:
        self._sees_peers = True
        self.peers_changed(self._mesh.peers_of(self.replica))

    def _feed(self) -> None:
        assert self.allocator is not None
        if self._sees_peers:
            self.allocator.gossip.peers_changed(self._mesh.peers_of(self.replica), self.now)
        documents = list(self.replica.documents.items())
        self._rng.shuffle(documents)
        for document, stored in documents:
            self._pass_on(self.allocator, document, stored)
        for topic in sorted(TOPICS_NEEDED):
            self.allocator.gossip.documents_synced(topic, self.now)
        if self.allocator.needs_adoption:
            self._later(self._speed.start_s, self._adopt)
        self._stir()

    def _adopt(self) -> None:
        assert self.allocator is not None
        self.allocator.adopt(self.containers.values(), self.now)
        self._stir()

    # The listener of gossip

    def document_received(self, document: DocumentId, stored: Stored) -> None:
        if self.allocator is not None:
            self._pass_on(self.allocator, document, stored)
            self._stir()

    def _pass_on(self, allocator: Allocator, document: DocumentId, stored: Stored) -> None:
        topic, writer, key = document
        if self._speed.replays and writer != self.name:
            self._seen.remember(document, stored.value)
        allocator.gossip.document_received(topic, writer, key, stored.value, self.now, stored.order)

    def document_removed(self, document: DocumentId) -> None:
        if self.allocator is not None:
            self._seen.remember(document, None)
            self.allocator.gossip.document_removed(*document, self.now)
            self._stir()

    def peers_changed(self, peers: list[PeerInfo]) -> None:
        if self.allocator is not None and self._sees_peers:
            self.allocator.gossip.peers_changed(peers, self.now)
            self._stir()

    def message_received(self, source: PeerName, message: Message) -> None:
        if self.allocator is not None:
            self.allocator.gossip.message_received(source, message, self.now)
            self._stir()

    # Callers

    def call(
        self,
        begin: Callable[[Allocator, RequestId], None],
        done: Callable[[Outcome], None] | None = None,
    ) -> Call:
        """Sends a request. The service must run."""
        assert self.allocator is not None
        self._requests += 1
        call = self.calls[RequestId(self._requests)] = Call(RequestId(self._requests), done)
        begin(self.allocator, call.request)
        self._stir()
        return call

    def give_up(self, call: Call) -> None:
        """Ends the time of a caller. A late answer is released again."""
        if self.allocator is None or call.outcome is not None or call.request not in self.calls:
            return
        call.given_up = True
        if self.allocator.cancel(call.request, self.now):
            del self.calls[call.request]
        self._stir()

    def tick(self) -> None:
        """Passes the time to the allocator."""
        assert self.allocator is not None
        self.allocator.tick(self.now)
        self._stir()

    # Effects

    def _later(self, delay: float, call: Callable[..., None], *arguments: object) -> None:
        """Runs an action after some time, unless the service was killed before."""
        if delay == 0:
            self._scheduler.after(0, self._if_alive, self._life, call, arguments)
        else:
            delay *= 0.2 + 1.6 * self._rng.random()
            self._scheduler.after(delay, self._if_alive, self._life, call, arguments)

    def _soon(self, call: Callable[..., None], *arguments: object) -> None:
        self._later(self._speed.coordination_s, call, *arguments)

    def _tell(self, news: Callable[[CoordinationInputs, float], None]) -> None:
        assert self.allocator is not None
        news(self.allocator.coordination, self.now)
        self._stir()

    def _if_alive(
        self, life: int, call: Callable[..., None], arguments: tuple[object, ...]
    ) -> None:
        if life == self._life:
            call(*arguments)

    def _stir(self) -> None:
        assert self.allocator is not None
        effects = self.allocator.take_effects()
        if self.journal is not None:
            self.journal.add(self._scheduler.now, self.replica.place, effects)
        self._effects.add(effects)
        deadline = self.allocator.next_deadline()
        if deadline is not None:
            self._alarm.set(max(0.0, deadline - self.now) + self._scheduler.now)

    def _commit(self, records: list[Record]) -> bool:
        if self._speed.commit_s == 0:
            self.state = with_records(self.state, records)
            return True
        self._later(self._speed.commit_s, self._committed, records)
        return False

    def _committed(self, records: list[Record]) -> None:
        self.state = with_records(self.state, records)
        self._effects.committed()
        self._stir()

    def _perform(self, effect: Effect) -> None:
        match effect:
            case Publish():
                self._mesh.publish(self.replica, effect.topic, effect.key, effect.value)
            case SendMessage():
                self._mesh.send(self.replica, effect.peer, effect.message)
            case Answer():
                self._answer(effect)
            case RemovePeer():
                self._mesh.remove_peer(self.replica, effect.peer)
            case Note():
                self.notes.append(effect.text)
            case Quarantine():
                self.quarantined.append(effect)
            case RingChanged():
                self.views += 1
            case Persist():
                raise AssertionError("a commit is not performed here")
            case _:
                self._later(self._speed.coordination_s, self._fences.perform, effect)

    def _answer(self, answer: Answer) -> None:
        call = self.calls.pop(answer.request, None)
        if call is None:
            return
        call.outcome = answer.outcome
        if call.given_up:
            self._undo(answer)
        elif call.done is not None:
            call.done(answer.outcome)

    def _undo(self, answer: Answer) -> None:
        outcome = answer.outcome
        if isinstance(outcome, Allocated | Claimed) and self.allocator is not None:
            held = next(
                (a for a in self.allocator.allocations() if a.generation == outcome.generation),
                None,
            )
            if held is not None and held.key not in self.containers:
                generation = outcome.generation
                self.call(lambda a, r: a.release(r, held.key, generation, self.now))

    def _records_changed(self) -> None:
        if self.allocator is not None:
            self._later(self._speed.coordination_s, self._fences.see_changes)
