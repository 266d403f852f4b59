"""A small cluster whose steps come in any order: documents, messages, waits, crashes, removals.

A message arrives late, never, or any number of times. Coordination answers at once and loses
nothing. Its watch reports only fences. Only a peer that is down is removed, and gossip keeps its
documents. No machine reboots, and no disk is copied. A peer registers only itself. The timers of
one state of a peer end in one order.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from itertools import combinations
from typing import Any, NamedTuple

from tests.explore_ipam.node import TICK, Nodes, Reaction
from tests.explore_ipam.service import History, Input, Records
from weave_ipam.core.documents import TOPICS_NEEDED
from weave_ipam.core.options import FamilyOptions, Options, Seeded
from weave_ipam.core.records import State
from weave_ipam.core.results import PeerInfo
from weave_model.attachment import AttachmentKey, ContainerId, Workload
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import Genesis

UNIVERSE = Prefix.parse("10.0.0.0/30")
# The number of the input, if a peer has no document.
NONE = -1
# The document of one writer at each peer: the rank of its version, and the number of its input.
Copies = tuple[tuple[int, int], ...]


class Budget(NamedTuple):
    """The largest number of each kind of event in one history."""

    requests: int = 0
    crashes: int = 0
    removals: int = 0
    returns: int = 0
    lost_states: int = 0
    # While documents are late, peers begin new claims without end. A history ends if the
    # current processes have begun more than this together.
    claims: int = 2


class World(NamedTuple):
    """One state of the cluster. For a peer that is down, `nodes` has its last state."""

    nodes: tuple[int, ...]
    up: tuple[bool, ...]
    documents: tuple[Copies, ...]
    # All messages that were ever sent, with their receivers.
    messages: frozenset[tuple[PeerName, int]]
    records: int
    left: Budget


# The kind of an event, the peer that it concerns, and the state after it.
Step = tuple[str, int, World]


class Cluster:
    """All steps from one state to the next."""

    def __init__(self, peers: int) -> None:
        self.nodes = Nodes()
        self._names = [PeerName(bytes([2, 0, 0, 0, 0, number + 1])) for number in range(peers)]
        family = FamilyOptions(UNIVERSE, UNIVERSE)
        seeds = Seeded(Genesis(tuple(self._names)))
        self._options = [Options(name, (family,), seeds, str(name), 0.0) for name in self._names]
        self._started: dict[object, Reaction] = {}
        self._number = self.nodes.inputs.of
        self._tick = self._number(TICK)
        self._peers_input = cache(lambda up: self._number(self._peers(up)))

    def first(self, budget: Budget) -> World:
        """All peers run and know each other."""
        count, records = len(self._names), self.nodes.records.of(Records())
        documents = (((0, NONE),) * count,) * count
        world = World((NONE,) * count, (True,) * count, documents, frozenset(), records, budget)
        for peer in range(count):
            world = self._start(world, peer, NONE)
        while step := next((each for each in self.steps(world) if each[0] == "receive"), None):
            world = step[2]
        return world

    def steps(self, world: World) -> Iterator[Step]:
        """All events that may happen next."""
        running = [peer for peer, is_up in enumerate(world.up) if is_up]
        for peer in running:
            yield "wait", peer, self._input(world, peer, self._tick)
            for writer, copies in enumerate(world.documents):
                for rank, document in {copies[other] for other in running}:
                    if rank > copies[peer][0] and document != NONE:
                        after = _stored(world, writer, peer, rank, document)
                        yield "receive", peer, self._input(after, peer, document)
            for receiver, message in sorted(world.messages):
                if receiver == self._names[peer]:
                    yield "deliver", peer, self._input(world, peer, message)
            yield from self._requests(world, peer)
        yield from self._faults(world, running)

    def has_too_many_claims(self, world: World) -> bool:
        """Whether this state is outside of the scope."""
        return sum(self.nodes.all[node].claims for node in world.nodes) > world.left.claims

    def fault(self, world: World) -> str:
        """An address that two peers may allocate. Empty: there is none."""
        held = {p: self.nodes.all[node].held for p, node in enumerate(world.nodes) if world.up[p]}
        for one, other in combinations(held, 2):
            if both := held[one] & held[other]:
                address = Prefix.host(Family.IPV4, min(both))
                return f"{address} may be given by peers {one + 1} and {other + 1}"
        return ""

    def _requests(self, world: World, peer: int) -> Iterator[Step]:
        left = world.left
        for other, is_up in enumerate(world.up):
            held = self.nodes.all[world.nodes[other]].held
            if left.requests and is_up and other != peer and held:
                key = AttachmentKey("weave", ContainerId(f"c{left.requests}"), "eth0")
                address = (Prefix.host(Family.IPV4, min(held)),)
                ask = self._number(Input("allocate", (left.requests, key, Workload(), (), address)))
                yield "ask", peer, self._input(_spent(world, "requests"), peer, ask)
            if left.removals and not is_up:
                remove = self._number(Input("reclaim", (100 + left.removals, self._names[other])))
                yield "remove", peer, self._input(_spent(world, "removals"), peer, remove)

    def _faults(self, world: World, running: list[int]) -> Iterator[Step]:
        for peer, is_up in enumerate(world.up):
            if is_up and world.left.crashes and len(running) > 1:
                after = _spent(world, "crashes")._replace(up=_with(world.up, peer, value=False))
                yield "crash", peer, self._notice(after)
            if not is_up and world.left.returns:
                after = _spent(world, "returns")._replace(up=_with(world.up, peer, value=True))
                yield "return", peer, self._notice(self._start(after, peer, world.nodes[peer]))
            for source in running if is_up and world.left.lost_states else ():
                after = _restored(_spent(world, "lost_states"), peer, source)
                yield "lose", peer, self._start(after, peer, NONE)

    def _start(self, world: World, peer: int, store: int) -> World:
        """Starts a process with the store of this state. `NONE` is an empty store."""
        last = world.nodes[peer]
        start = self.nodes.all[last].history.start + 1 if last != NONE else 0
        documents = tuple(copies[peer][1] for copies in world.documents)
        key = peer, start, store, documents, world.up, world.records
        if key not in self._started:
            state = self.nodes.all[store].state if store != NONE else State()
            inputs = [
                self._peers(world.up),
                *(self.nodes.inputs.values[each] for each in documents if each != NONE),
                *(Input("gossip.documents_synced", (topic,)) for topic in sorted(TOPICS_NEEDED)),
                Input("adopt", ((),)),
            ]
            history = History(self._options[peer], start, state)
            self._started[key] = self.nodes.start(history, inputs, world.records)
        return self._after(world, peer, self._started[key])

    def _input(self, world: World, peer: int, number: int) -> World:
        return self._after(world, peer, self.nodes.take(world.nodes[peer], number, world.records))

    def _after(self, world: World, peer: int, reaction: Reaction) -> World:
        nodes, up, documents, messages, records, left = world
        if not reaction.messages <= messages:
            messages |= reaction.messages
        nodes = _with(nodes, peer, reaction.node)
        world = World(nodes, up, documents, messages, reaction.records, left)
        for document in reaction.documents:
            if document != world.documents[peer][peer][1]:
                world = _stored(world, peer, peer, len(up), document)
        return world if records == reaction.records else self._watch(world, records)

    def _watch(self, world: World, earlier: int) -> World:
        """Tells each running peer of its new fence."""
        before, after = (self.nodes.records.values[each] for each in (earlier, world.records))
        for peer, name in enumerate(self._names):
            if world.up[peer] and after.fence_of(name) != before.fence_of(name):
                seen = Input("coordination.own_fence_seen", (after.fence_of(name),))
                world = self._input(world, peer, self._number(seen))
        return world

    def _notice(self, world: World) -> World:
        for peer, is_up in enumerate(world.up):
            if is_up:
                world = self._input(world, peer, self._peers_input(world.up))
        return world

    def _peers(self, up: tuple[bool, ...]) -> Input:
        peers = tuple(PeerInfo(name, reachable=up[peer]) for peer, name in enumerate(self._names))
        return Input("gossip.peers_changed", (peers,))


def _spent(world: World, event: str) -> World:
    return world._replace(left=world.left._replace(**{event: getattr(world.left, event) - 1}))


def _restored(world: World, peer: int, source: int) -> World:
    """Gives a peer the documents that `source` has. Its own one gets the newest version."""
    for writer, copies in enumerate(world.documents):
        rank, document = copies[source]
        world = _stored(world, writer, peer, len(copies) if writer == peer else rank, document)
    return world


def _stored(world: World, writer: int, peer: int, rank: int, document: int) -> World:
    """Gives a peer a document. The number of peers is higher than each rank."""
    copies = _ranked(_with(world.documents[writer], peer, (rank, document)))
    return world._replace(documents=_with(world.documents, writer, copies))


@cache
def _ranked(copies: Copies) -> Copies:
    """Only the order of the versions matters, so ranks have no gaps."""
    ranks = sorted({rank for rank, _ in copies})
    return tuple((ranks.index(rank), document) for rank, document in copies)


def _with(values: tuple[Any, ...], index: int, value: Any) -> tuple[Any, ...]:
    return (*values[:index], value, *values[index + 1 :])
