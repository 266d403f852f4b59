"""A small cluster whose steps come in any order: documents, messages, time, crashes, removals.

Not modelled: gossip drops the documents of a removed peer, which then count for nothing anyway.
Coordination answers at once and loses nothing. Only a peer that is down is removed. A message
arrives late or never, but not twice. No machine reboots, and no disk is copied.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

from tests.explore_ipam.node import Input, Nodes, Snapshot
from weave_ipam.core.documents import TOPIC_RING, TOPICS_NEEDED, Fence
from weave_ipam.core.effects import (
    Effect,
    Publish,
    ReadFence,
    ReadReturns,
    RegisterReturn,
    RequestId,
    SendMessage,
    WriteFence,
)
from weave_ipam.core.options import FamilyOptions, Options, Seeded
from weave_ipam.core.records import State
from weave_ipam.core.results import PeerInfo
from weave_model.attachment import AttachmentKey, ContainerId, Workload
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import Ended, Epoch, Genesis, RingDocument

UNIVERSE = Prefix.parse("10.0.0.0/30")
# Version and content of each peer's document, as one peer has it.
Replica = tuple[tuple[int, RingDocument | None], ...]


class Budget(NamedTuple):
    """The largest number of each kind of event in one history."""

    requests: int
    crashes: int
    removals: int
    returns: int
    lost_states: int = 0


class World(NamedTuple):
    """One state of the cluster. For a peer that is down, `nodes` has its last state."""

    nodes: tuple[Snapshot, ...]
    up: tuple[bool, ...]
    replicas: tuple[Replica, ...]
    messages: frozenset[tuple[int, int, Any]]
    fences: tuple[Fence | None, ...]
    returns: tuple[int, ...]
    left: Budget


class Step(NamedTuple):
    """The kind of an event, and the peer that it concerns."""

    what: str
    peer: int
    detail: Any = None


class Cluster:
    """All steps from one state to the next."""

    def __init__(self, peers: int) -> None:
        self.nodes = Nodes()
        self.names = [PeerName(bytes([2, 0, 0, 0, 0, number + 1])) for number in range(peers)]
        family = FamilyOptions(UNIVERSE, UNIVERSE)
        seeds = Seeded(Genesis(tuple(self.names)))
        self._options = [Options(name, (family,), seeds, str(name), 0.0) for name in self.names]

    def first(self, budget: Budget) -> World:
        """All peers run and know each other."""
        count = len(self.names)
        started = [self.nodes.start(options, State()) for options in self._options]
        world = World(
            tuple(node for node, _ in started),
            (True,) * count,
            (((0, None),) * count,) * count,
            frozenset(),
            (None,) * count,
            (-1,) * count,
            budget,
        )
        for peer, (_, effects) in enumerate(started):
            world = self._feed(self._perform(world, peer, effects), peer)
        while step := next((s for s in self.steps(world) if s.what == "receive"), None):
            world = self.take(world, step)
        return world

    def steps(self, world: World) -> Iterator[Step]:
        """All events that may happen next."""
        running = [peer for peer, is_up in enumerate(world.up) if is_up]
        for peer in running:
            yield Step("wait", peer)
            yield from self._news(world, peer, running)
            if world.left.requests:
                for other in running:
                    if other != peer and world.nodes[other].held:
                        yield Step("ask", peer, world.nodes[other].held[0].address)
            if world.left.crashes and len(running) > 1:
                yield Step("crash", peer)
            if world.left.lost_states:
                yield from (Step("lose", peer, other) for other in running)
            if world.left.removals:
                yield from (
                    Step("remove", peer, victim)
                    for victim, is_up in enumerate(world.up)
                    if not is_up
                )
        for message in world.messages:
            if world.up[message[1]]:
                yield Step("deliver", message[1], message)
        if world.left.returns:
            yield from (Step("return", peer) for peer, is_up in enumerate(world.up) if not is_up)

    def _news(self, world: World, peer: int, running: list[int]) -> Iterator[Step]:
        """Each document of which another peer has a newer version."""
        for writer, (have, _) in enumerate(world.replicas[peer]):
            news = {world.replicas[other][writer] for other in running if other != peer}
            for version, document in sorted(news, key=lambda each: each[0]):
                if version > have and writer != peer:
                    yield Step("receive", peer, (writer, version, document))

    def take(self, world: World, step: Step) -> World:
        """The state after a step."""
        peer, left = step.peer, world.left
        match step.what:
            case "wait":
                return self._input(world, peer, ("tick", ()))
            case "receive":
                return self._receive(world, peer, *step.detail)
            case "deliver":
                source, _, message = step.detail
                world = world._replace(messages=world.messages - {step.detail})
                return self._input(
                    world, peer, ("gossip.message_received", (self.names[source], message))
                )
            case "ask":
                world = world._replace(left=left._replace(requests=left.requests - 1))
                key = AttachmentKey("weave", ContainerId(f"c{left.requests}"), "eth0")
                address = (Prefix.host(Family.IPV4, step.detail),)
                request = (RequestId(left.requests), key, Workload(), (), address)
                return self._input(world, peer, ("allocate", request))
            case "remove":
                world = world._replace(left=left._replace(removals=left.removals - 1))
                victim = self.names[step.detail]
                request_id = RequestId(100 + left.removals)
                return self._input(world, peer, ("reclaim", (request_id, victim)))
            case "crash":
                world = world._replace(left=left._replace(crashes=left.crashes - 1))
                return self._notice(world._replace(up=_with(world.up, peer, value=False)))
            case "lose":
                world = world._replace(left=left._replace(lost_states=left.lost_states - 1))
                return self._start(self._restore(world, peer, step.detail), peer, State())
            case _:
                world = world._replace(left=left._replace(returns=left.returns - 1))
                return self._start(world, peer, self.nodes.state(world.nodes[peer]))

    def _restore(self, world: World, peer: int, source: int) -> World:
        """Gives the peer the documents that `source` has. Its own one gets the newest version."""
        copied = world.replicas[source]
        own = world.replicas[peer][peer][0] + 1, copied[peer][1]
        return world._replace(replicas=_with(world.replicas, peer, _with(copied, peer, own)))

    def _start(self, world: World, peer: int, state: State) -> World:
        node, effects = self.nodes.start(self._options[peer], state)
        world = world._replace(
            up=_with(world.up, peer, value=True), nodes=_with(world.nodes, peer, node)
        )
        return self._notice(self._feed(self._perform(world, peer, effects), peer))

    def fault(self, world: World) -> str:
        """The addresses that two peers may allocate. Empty: there are none."""
        owners: dict[int, int] = {}
        for peer, node in enumerate(world.nodes):
            for prefix in node.held if world.up[peer] else ():
                for address in range(prefix.address, prefix.end):
                    if owners.setdefault(address, peer) != peer:
                        one = Prefix.host(Family.IPV4, address)
                        return f"{one} may be given by peers {owners[address] + 1} and {peer + 1}"
        return ""

    def key(self, world: World) -> int:
        """A key that is equal for states that differ only in times and in versions of equal
        documents.
        """
        versions = [
            sorted({replica[writer][0] for replica in world.replicas})
            for writer in range(len(self.names))
        ]
        ranks = [
            [versions[writer].index(version) for writer, (version, _) in enumerate(replica)]
            for replica in world.replicas
        ]
        nodes = [(node.key, is_up) for node, is_up in zip(world.nodes, world.up, strict=True)]
        messages = sorted(self.nodes.number(repr(message)) for message in world.messages)
        return hash(repr((nodes, ranks, messages, world.fences, world.returns, world.left)))

    # Effects

    def _input(self, world: World, peer: int, step: Input) -> World:
        node, effects = self.nodes.take(world.nodes[peer], step)
        return self._perform(world._replace(nodes=_with(world.nodes, peer, node)), peer, effects)

    def _perform(self, world: World, peer: int, effects: tuple[Effect, ...]) -> World:
        for effect in effects:
            match effect:
                case Publish(topic, _, RingDocument() as document) if topic == TOPIC_RING:
                    version = world.replicas[peer][peer][0] + 1
                    own = _with(world.replicas[peer], peer, (version, document))
                    world = world._replace(replicas=_with(world.replicas, peer, own))
                case SendMessage(to, message):
                    sent = (peer, self.names.index(to), message)
                    world = world._replace(messages=world.messages | {sent})
                case ReadFence(victim):
                    world = self._input(
                        world,
                        peer,
                        ("coordination.fence_read", (victim, self._fence(world, victim))),
                    )
                case WriteFence():
                    world = self._write_fence(world, peer, effect)
                case RegisterReturn(epoch):
                    world = world._replace(returns=_with(world.returns, peer, epoch))
                    world = self._input(world, peer, ("coordination.return_registered", (epoch,)))
                case ReadReturns(claim):
                    back = [
                        Ended(name, Epoch(epoch))
                        for name, epoch in zip(self.names, world.returns, strict=True)
                        if epoch >= 0
                    ]
                    world = self._input(world, peer, ("coordination.returns_read", (claim, back)))
                case _:
                    pass
        return world

    def _fence(self, world: World, victim: PeerName) -> Fence | None:
        number = self.names.index(victim)
        fence = world.fences[number]
        return fence and fence._replace(is_back=world.returns[number] >= fence.epoch)

    def _write_fence(self, world: World, peer: int, effect: WriteFence) -> World:
        victim = self.names.index(effect.fence.peer)
        present = world.fences[victim]
        if (present.epoch if present is not None else 0) != effect.expected:
            return self._input(world, peer, ("coordination.fence_raced", (effect.fence.peer,)))
        world = world._replace(fences=_with(world.fences, victim, effect.fence))
        if world.up[victim]:
            world = self._input(
                world, victim, ("coordination.fence_read", (effect.fence.peer, effect.fence))
            )
        return self._input(world, peer, ("coordination.fence_written", (effect.fence,)))

    def _receive(
        self, world: World, peer: int, writer: int, version: int, document: RingDocument
    ) -> World:
        mine = _with(world.replicas[peer], writer, (version, document))
        world = world._replace(replicas=_with(world.replicas, peer, mine))
        return self._input(world, peer, self._document(writer, document))

    def _document(self, writer: int, document: RingDocument) -> Input:
        return "gossip.document_received", (TOPIC_RING, self.names[writer], "4", document)

    def _feed(self, world: World, peer: int) -> World:
        """The inputs of gossip and the router for a service that starts."""
        world = self._input(world, peer, ("gossip.peers_changed", (self._peers(world),)))
        for writer, (_, document) in enumerate(world.replicas[peer]):
            if document is not None:
                world = self._input(world, peer, self._document(writer, document))
        for topic in sorted(TOPICS_NEEDED):
            world = self._input(world, peer, ("gossip.documents_synced", (topic,)))
        return self._input(world, peer, ("adopt", ((),)))

    def _notice(self, world: World) -> World:
        for peer, is_up in enumerate(world.up):
            if is_up:
                world = self._input(world, peer, ("gossip.peers_changed", (self._peers(world),)))
        return world

    def _peers(self, world: World) -> tuple[PeerInfo, ...]:
        return tuple(
            PeerInfo(name, reachable=is_up)
            for name, is_up in zip(self.names, world.up, strict=True)
        )


def _with(values: tuple[Any, ...], index: int, value: Any) -> tuple[Any, ...]:
    return (*values[:index], value, *values[index + 1 :])
