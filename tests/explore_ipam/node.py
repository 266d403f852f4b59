"""The states of single peers, and the steps between them.

A step of a peer depends only on its state, its input and Coordination. So the real core computes
each such step once, whatever the other peers did meanwhile. States, inputs and records have
numbers, because the search compares them millions of times.
"""

from __future__ import annotations

import hashlib
from collections.abc import Hashable
from functools import cache
from typing import Generic, NamedTuple, TypeVar

from tests.explore_ipam.key import key_of
from tests.explore_ipam.service import History, Input, Records, Service
from weave_ipam.core.documents import TOPIC_RING
from weave_ipam.core.records import State
from weave_model.peer import PeerName
from weave_model.prefix import Family

TICK = Input("tick")
# The shortest times between the ticks of one wait. They grow, so that long timers end, too.
PAUSES_S = (0.0, 0.0, 2.0, 8.0, 30.0, 90.0)

Value = TypeVar("Value", bound=Hashable)


class Numbers(Generic[Value]):
    """Gives equal values the same number. It is their index in `values`."""

    def __init__(self) -> None:
        self.values: list[Value] = []
        self._numbers: dict[Value, int] = {}

    def of(self, value: Value) -> int:
        """Returns the number of a value."""
        number = self._numbers.setdefault(value, len(self.values))
        if number == len(self.values):
            self.values.append(value)
        return number


class Node(NamedTuple):
    """One state of a peer. `history` is the first one that has led to it."""

    history: History
    state: State
    # The addresses that the peer may allocate now.
    held: frozenset[int]
    # The number of claims that this process has begun.
    claims: int


class Reaction(NamedTuple):
    """The result of a step. Documents and messages are the numbers of inputs for other peers."""

    node: int
    records: int
    documents: tuple[int, ...]
    messages: frozenset[tuple[PeerName, int]]


class Nodes:
    """All states of all peers so far. `take` passes an input to one, with the given records."""

    def __init__(self) -> None:
        self.all: list[Node] = []
        self.inputs = Numbers[Input]()
        self.records = Numbers[Records]()
        self.take = cache(self._take)
        self._keys = Numbers[bytes]()

    def start(self, history: History, inputs: list[Input], records: int) -> Reaction:
        """Starts a process, and passes its first inputs to it."""
        service = Service(history, history.state, self.records.values[records])
        for each in inputs:
            service.take(each)
        return self._reaction(service, self._number(service))

    def _take(self, node: int, number: int, records: int) -> Reaction:
        history, state, *_ = self.all[node]
        service = Service(history, state, self.records.values[records])
        if self.inputs.values[number] == TICK:
            return self._reaction(service, self._wait(service, node))
        service.take(self.inputs.values[number])
        return self._reaction(service, self._number(service))

    def _wait(self, service: Service, node: int) -> int:
        """Lets time pass until the peer has another state than `node`."""
        for pause in PAUSES_S:
            deadline = service.core.next_deadline()
            if deadline is None:
                break
            service.now = max(service.now + pause, deadline)
            service.take(TICK)
            if (after := self._number(service)) != node:
                return after
        return node

    def _number(self, service: Service) -> int:
        core = service.core
        key = f"{service.history.start} {key_of(core, service.state)}"
        number = self._keys.of(hashlib.sha256(key.encode()).digest())
        if number == len(self.all):
            gives = core._progress.obstacle() is None
            blocks = core._pools[Family.IPV4].ring.held() if gives else []
            held = frozenset(a for block in blocks for a in range(block.address, block.end))
            claims = core._takeovers.claimants[Family.IPV4].begun
            self.all.append(Node(service.history, service.state, held, claims))
        return number

    def _reaction(self, service: Service, node: int) -> Reaction:
        name, number = service.core.name, self.inputs.of
        documents = tuple(
            number(Input("gossip.document_received", (TOPIC_RING, name, "4", document)))
            for document in service.documents
        )
        messages = frozenset(
            (each.peer, number(Input("gossip.message_received", (name, each.message))))
            for each in service.messages
        )
        return Reaction(node, self.records.of(service.records), documents, messages)
