"""Drives the core: gives it inputs and the time, and performs its effects in order.

Effects are performed in order. While the store writes a `Persist*` effect, everything about
documents of this peer waits. So no peer learns of a document that a crash could take back. All else
continues: with a full disk this node still needs links, and the documents of other peers.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Protocol, TypeVar

from weave_gossip.core.effects import (
    CloseLink,
    Dial,
    DocumentChanged,
    DocumentRemoved,
    Effect,
    LinkId,
    PersistDocument,
    PersistIncarnation,
    PersistTargets,
    Send,
)
from weave_gossip.core.facts import PeerFacts
from weave_gossip.core.mesh import Mesh
from weave_gossip.core.messages import Documents, Hello, Message, Refusal
from weave_gossip.driver.local_effects import LocalEffects
from weave_gossip.state import stored as state
from weave_runtime.store import Store, StoreError

R = TypeVar("R")

# How long to wait after a failed write, for example on a full disk.
COMMIT_RETRY_S = 1.0
# How many effects may wait for the store. Beyond that messages are lost, and neighbours ask for
# these documents again.
MAX_HELD = 4096


class Network(Protocol):
    """Performs the effects that touch links."""

    def send(self, link: LinkId, message: Message) -> bool:
        """Queues a frame. False: the send buffer is full. Ignores unknown links."""
        ...

    def close(self, link: LinkId, refusal: Refusal | None) -> None:
        """Closes a link. Ignores unknown links."""
        ...

    def dial(self, address: str, epoch: int) -> None:
        """Starts a dial. The result comes as an input."""
        ...

    def receiving(self) -> list[LinkId]:
        """Links on which a part of a large message arrived since the last call."""
        ...

    def sending(self) -> list[LinkId]:
        """Links with a full send buffer that has become smaller since the last call."""
        ...


class Driver:
    """The only user of the core. It belongs to one event loop, and no call blocks."""

    def __init__(self, mesh: Mesh, store: Store, local: LocalEffects) -> None:
        self._mesh = mesh
        self._name = mesh.own_hello(0).name
        self._store = store
        self._local = local
        self._network: Network | None = None
        self._loop = asyncio.get_running_loop()
        self._queue: deque[Effect | asyncio.Future[None]] = deque()
        # What waits for the running commit.
        self._held: deque[Effect | asyncio.Future[None]] = deque()
        self._commit: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._is_advancing = False
        self.store_error = ""

    def start(self, network: Network) -> None:
        """Starts to perform effects and to run timers."""
        self._network = network
        self.call(lambda mesh, now: mesh.tick(now))

    async def close(self) -> None:
        """Stops the timers and waits for a running commit."""
        self._network = None
        if self._timer is not None:
            self._timer.cancel()
        if self._commit is not None:
            self._commit.cancel()
            await asyncio.wait({self._commit})

    def now(self) -> float:
        """The core's clock."""
        return self._loop.time()

    def ask(self, question: Callable[[Mesh], R]) -> R:
        """Reads from the core. The question must not change it."""
        return question(self._mesh)

    def call(self, command: Callable[[Mesh, float], R]) -> R:
        """Gives the core one input and starts to perform its effects."""
        try:
            return command(self._mesh, self._loop.time())
        finally:
            self._pump()

    async def call_durably(self, command: Callable[[Mesh, float], R]) -> R:
        """Like `call`, but returns when all effects are performed and durable."""
        result = self.call(command)
        if self._commit is not None:
            performed = self._loop.create_future()
            self._held.append(performed)
            await performed
        return result

    def update_facts(self, facts: PeerFacts) -> None:
        """Publishes changed facts about this peer."""
        self.call(lambda mesh, now: mesh.update_facts(facts, now))

    # Inputs from the network

    def own_hello(self, epoch: int) -> Hello:
        """See Side."""
        return self._mesh.own_hello(epoch)

    def judge_hello(self, hello: Hello, *, outbound: bool, epoch: int) -> Refusal | None:
        """See Side."""
        return self.call(
            lambda mesh, now: mesh.judge_hello(hello, outbound=outbound, epoch=epoch, now=now)
        )

    def link_received(self, link: LinkId, message: Message) -> None:
        """See LinkEvents."""
        self._mesh.receive(link, message, self._loop.time())
        self._pump()

    def link_drained(self, link: LinkId) -> None:
        """See LinkEvents."""
        self.call(lambda mesh, now: mesh.link_drained(link, now))

    def link_ended(self, link: LinkId, refusal: Refusal) -> None:
        """See LinkEvents."""
        self.call(lambda mesh, now: mesh.link_lost(link, refusal.reason, now))

    # Effects

    def _pump(self) -> None:
        if self._network is None:
            return
        # An effect may block a link, and that may cause further effects.
        try:
            while effects := self._mesh.take_effects():
                self._queue.extend(effects)
                self._advance()
        finally:
            # After an error, too. Without a timer a peer without links would sleep forever.
            self._arm()

    def _advance(self) -> None:
        if self._is_advancing:
            return
        self._is_advancing = True
        try:
            while self._queue:
                head = self._queue.popleft()
                if self._commit is not None and self._must_wait(head):
                    if len(self._held) < MAX_HELD or not isinstance(head, Send):
                        self._held.append(head)
                    continue
                match head:
                    case PersistIncarnation() | PersistDocument() | PersistTargets():
                        self._queue.appendleft(head)
                        self._commit = self._loop.create_task(
                            self._persist(self._take_batch()), name="persist"
                        )
                    case asyncio.Future():
                        if not head.done():
                            head.set_result(None)
                    case _:
                        self._perform(head)
        finally:
            self._is_advancing = False

    def _must_wait(self, effect: Effect | asyncio.Future[None]) -> bool:
        """Whether the effect is about documents of this peer, or must be stored itself."""
        match effect:
            case Send(_, Documents(documents)):
                return any(document.id.writer == self._name for document in documents)
            case DocumentChanged(document):
                return document.id.writer == self._name
            case DocumentRemoved(document_id):
                return document_id.writer == self._name
            case PersistIncarnation() | PersistDocument() | PersistTargets() | asyncio.Future():
                return True
            case _:
                return False

    def _take_batch(self) -> dict[str, bytes | None]:
        """Combines the persist effects at the head of the queue into one commit."""
        batch: dict[str, bytes | None] = {}
        while self._queue:
            match self._queue[0]:
                case PersistIncarnation(incarnation):
                    key, value = state.incarnation_entry(incarnation)
                case PersistDocument(document):
                    key, value = state.own_document_entry(document)
                case PersistTargets(targets):
                    key, value = state.targets_entry(targets)
                case _:
                    break
            batch[key] = value
            self._queue.popleft()
        return batch

    async def _persist(self, batch: dict[str, bytes | None]) -> None:
        while True:
            try:
                await self._store.commit(batch)
                break
            except StoreError as error:
                self.store_error = str(error)
                await asyncio.sleep(COMMIT_RETRY_S)
        self.store_error = ""
        self._commit = None
        self._queue.extendleft(reversed(self._held))
        self._held.clear()
        self._advance()
        self._pump()

    def _perform(self, effect: Effect) -> None:
        network = self._network
        assert network is not None
        match effect:
            case Send(link, message):
                if not network.send(link, message):
                    self._mesh.link_blocked(link)
            case CloseLink(link, refusal):
                network.close(link, refusal)
            case Dial(address, epoch):
                network.dial(address, epoch)
            case PersistIncarnation() | PersistDocument() | PersistTargets():
                raise AssertionError("the queue persists these")
            case _:
                self._local.perform(effect)

    # Time

    def _arm(self) -> None:
        """Sets the timer, but only for an earlier deadline. An early tick is harmless."""
        deadline = self._mesh.next_deadline()
        if deadline is None:
            return
        if self._timer is not None:
            if self._timer.when() <= deadline:
                return
            self._timer.cancel()
        self._timer = self._loop.call_at(deadline, self._tick)

    def _tick(self) -> None:
        self._timer = None
        network = self._network
        assert network is not None
        self.call(lambda mesh, now: mesh.tick(now, network.receiving(), network.sending()))
