"""Describes the connections of this node's pods: both ends, and the policies that decide."""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

from weave_model.prefix import Prefix
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.explain import end_name, judgement_text, looked_up
from weave_npc.core.verdicts.verdict import Decision, Flow, Reason, decide
from weave_policy.facts import ISOLATED, OPEN, Pod, Protocol
from weave_policy.policy import Direction


class State(enum.Enum):
    """What happens to a connection."""

    OPEN = enum.auto()
    NEW = enum.auto()
    BLOCKED = enum.auto()


class Place(NamedTuple):
    """An address and a port."""

    address: Prefix
    port: int


class Seen(NamedTuple):
    """Connections from one address to one port, as the kernel reports them.

    `service` is what the source asked for, if another end answers.
    """

    flow: Flow
    service: Place | None = None
    # This node drops their packets.
    is_cut: bool = False
    is_unanswered: bool = False


class Amount(NamedTuple):
    """How many connections there are, and their bytes. 0 bytes: the kernel does not count them."""

    connections: int
    volume: int = 0


class End(NamedTuple):
    """One end of a connection. `name` is empty if neither a pod nor a node has the address."""

    name: str
    address: Prefix
    port: int
    # The name that the source has looked up for the address.
    domain: str = ""
    # See `Flow.End` in npc.proto.
    kind: str = ""
    namespace: str = ""
    object_name: str = ""


@dataclass(frozen=True, slots=True)
class Observed:
    """Connections with the names of their ends.

    `reasons` has a sentence for each policy decision.
    """

    state: State
    amount: Amount
    # "egress" from a pod of this node, "ingress" to one, "local" between two of them.
    direction: str
    protocol: Protocol | None
    source: End
    destination: End
    service: End | None
    reasons: tuple[str, ...]
    # When it was noticed; 0 for open connections.
    time_s: float
    # What the present policies say about blocked connections. None: it is not known.
    now: Decision | None = None
    is_late_answer: bool = False


class Observer:
    """Knows the cluster as it is now.

    `local` has the pods of this node by address. `service_name` is empty for an unknown place.
    """

    def __init__(
        self, world: World, local: Mapping[Prefix, Pod], service_name: Callable[[Place], str]
    ) -> None:
        self._world = world
        self._local = local
        self._service_name = service_name

    def accepted(self, seen: Seen, state: State, amount: Amount, time_s: float = 0) -> Observed:
        """Connections that connection tracking knows. A policy alone makes none blocked."""
        decision = decide(self._world, seen.flow, self._deciding(seen.flow))
        reasons = tuple(
            judgement_text(each)
            for each in decision.judgements
            if each.policies and each.allowed is decision.allowed
        )
        is_denied_there = seen.flow.destination not in self._local and any(
            each.direction is Direction.INGRESS and not each.allowed for each in decision.judgements
        )
        now = State.BLOCKED if seen.is_cut or (is_denied_there and seen.is_unanswered) else state
        found = self._observed(seen, now, amount, reasons, time_s)
        return replace(found, now=decision) if now is State.BLOCKED else found

    def blocked(
        self, flow: Flow, reason: str, time_s: float, domain: str, now: Decision | None
    ) -> Observed:
        """A connection whose first packet was dropped. Its destination had this name then."""
        # The packet may not have got as far as a Deny rule of the other end.
        denials = (each for each in (now.judgements if now else ()) if not each.allowed)
        rules = (judgement_text(e) for e in denials if e.reason is not Reason.DEFAULT_DENY)
        reasons = tuple(dict.fromkeys((reason, *rules)))
        found = self._observed(Seen(flow), State.BLOCKED, Amount(1), reasons, time_s)
        return replace(found, now=now, destination=found.destination._replace(domain=domain))

    def _deciding(self, flow: Flow) -> Mapping[Prefix, Pod]:
        """The pods whose policies count. A source on another node has passed its policies there."""
        source = self._local.get(flow.source)
        destination = self._local.get(flow.destination)
        if destination is None:
            destination = next(iter(self._world.pods_at(flow.destination)), None)
        ends = ((flow.source, source), (flow.destination, destination))
        return {address: pod for address, pod in ends if pod is not None}

    def _observed(
        self, seen: Seen, state: State, amount: Amount, reasons: tuple[str, ...], time_s: float
    ) -> Observed:
        flow, service = seen.flow, seen.service
        if flow.source not in self._local:
            direction = "ingress"
        else:
            direction = "local" if flow.destination in self._local else "egress"
        return Observed(
            state,
            amount,
            direction,
            flow.protocol,
            self._end(flow.source, 0),
            self._end(flow.destination, flow.port, looked_up(self._world, flow)),
            self._service_end(service) if service else None,
            reasons,
            time_s,
        )

    def _end(self, address: Prefix, port: int, domain: str = "") -> End:
        world = self._world
        end = partial(End, end_name(world, address), address, port, domain)
        if pods := world.pods_at(address):
            namespace, name, _ = pods[0].key
            # The name of a pod without an object ends with its uid.
            is_known = namespace not in (ISOLATED, OPEN)
            return end("pod", namespace, name.partition(" ")[0]) if is_known else end("unknown")
        if node := next((each for each in world.nodes.values() if each.has(address)), None):
            return end("node", "", node.name)
        return end("unknown" if world.pod_space.contains(address) else "outside")

    def _service_end(self, place: Place) -> End:
        # A host port is at the address of a node.
        return End(self._service_name(place) or end_name(self._world, place.address), *place)
