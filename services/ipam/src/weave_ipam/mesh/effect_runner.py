"""Performs the core's effects on gossip and Coordination, and repeats them if necessary.

Some effects replace each other, such as publishing a document. The newest one is repeated until it
succeeds. The core asks again for the others by itself, so they are tried once. At most one action
of a kind and subject runs at a time.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

from weave_ipam.codec import fence_book
from weave_ipam.codec.coordination import decode_genesis, decode_returns, encode_genesis
from weave_ipam.codec.documents import encode_document
from weave_ipam.codec.format1 import Removals
from weave_ipam.codec.messages import encode_message
from weave_ipam.core.values.documents import TOPIC_MESSAGES, Fence, Registration, SpaceRequest
from weave_ipam.core.values.effects import (
    Answer,
    Effect,
    Note,
    Persist,
    ProposeGenesis,
    Publish,
    Quarantine,
    ReadFence,
    RecordHoldings,
    RegisterReturn,
    RemovePeer,
    RingChanged,
    SendMessage,
    WriteFence,
)
from weave_ipam.driver.owner import Owner
from weave_ipam.mesh import holdings, message_traces
from weave_ipam.mesh.gossip_client import GossipClient
from weave_model.errors import Conflict, DomainError, NotReady
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_model.ring import FIRST, RingView
from weave_runtime.observability.logs import once_per
from weave_runtime.rpc.watch import Table
from weave_runtime.tasks.backoff import Backoff
from weave_runtime.tasks.retried import Retried

# The number of actions at the same time. The core asks again for all others.
MAX_RUNNING = 256
# The pause before an action is repeated.
RETRY_S = 5.0
# The number of attempts to write a key that other peers write, too.
MAX_SWAPS = 8
# The pause after the second failed attempt, at most. It grows with each attempt.
SWAP_AGAIN_S = 0.1
# The first and the longest pause of a registration that other peers have outrun, at most.
CROWDED_S = 1.0, 30.0
# The more peers write, the longer an attempt takes. This multiple of its time adds to the pause.
CROWDED_FACTOR = 10
# Longer than the pause of the core between two tries to register.
_EXPIRY_S = 30.0

log = logging.getLogger(__name__)
log.addFilter(once_per(60))


class _Crowded(NotReady):
    """Other peers were faster at each attempt."""


def genesis_key(family: Family) -> str:
    """The key of a family's first ring in Coordination."""
    return f"ipam/genesis/{int(family)}"


class EffectRunner:
    """Performs the effects that concern other services. `run` is its task."""

    def __init__(
        self,
        owner: Owner,
        gossip: GossipClient,
        ring: Table[Family, RingView],
        old_removals: Removals | None = None,
    ) -> None:
        self._owner = owner
        self._old_removals = old_removals or Removals()
        self._name = owner.allocator.name
        self._inputs = owner.allocator.coordination
        self._gossip = gossip
        # It spreads attempts in time. Not for secrets.
        self._rng = random.Random()
        self._crowded = Backoff(*CROWDED_S)
        self._registering = Retried("register this peer in Coordination")
        self._recording = Retried("record the blocks of this peer in Coordination", lapses=True)
        self._expiry: asyncio.TimerHandle | None = None
        self._ring = ring
        self._running: dict[object, asyncio.Task[None]] = {}

    def perform(self, effect: Effect) -> None:
        """Performs an effect, or starts to. Never blocks and never raises an error."""
        match effect:
            case RingChanged(view):
                self._ring.put(view.family, view)
            case Publish(topic, key, value):
                self._gossip.publish(topic, key, encode_document(value))
            case SendMessage(peer, message):
                parent = self._owner.traceparent if isinstance(message, SpaceRequest) else ""
                self._begin(effect, self._send(peer, encode_message(message), parent))
            case Quarantine():
                self._begin(effect, self._quarantine(effect))
            case RemovePeer(peer):
                self._begin(
                    effect, self._until_done(f"remove peer {peer}", lambda: self._remove(peer))
                )
            case ReadFence(peer):
                self._begin(effect, self._read_fence(peer))
            case WriteFence():
                self._begin(effect, self._write_fence(effect))
            case RegisterReturn():
                self._begin(effect, self._register(effect))
            case RecordHoldings():
                self._begin(effect, self._record(effect))
            case ProposeGenesis(family):
                self._begin(("genesis", family), self._propose(effect))
            case Persist() | Answer() | Note():
                pass  # The owner performs these effects itself.

    async def close(self) -> None:
        """Cancels all actions."""
        tasks = list(self._running.values())
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    def _begin(self, what: object, work: Coroutine[Any, Any, None]) -> None:
        """Starts an action, unless an equal one runs. Then the core gets the answer of that one."""
        self._forget(what)
        if what in self._running or len(self._running) >= MAX_RUNNING:
            work.close()
            peer = self._name if isinstance(what, RegisterReturn) else _peer_of(what)
            busy = NotReady(f"{MAX_RUNNING} actions are running")
            if isinstance(what, RecordHoldings):
                self._holdings_failed(busy)
            elif peer is not None and what not in self._running:
                self._fence_failed(peer, busy)
            return
        task = asyncio.create_task(_quietly(what, work))
        self._running[what] = task
        task.add_done_callback(lambda _: self._forget(what))
        # A task that is cancelled before its first step never awaits `work`.
        task.add_done_callback(lambda _: work.close())

    def _forget(self, what: object) -> None:
        if what in self._running and self._running[what].done():
            del self._running[what]

    async def _send(self, peer: PeerName, payload: bytes, parent: str) -> None:
        with message_traces.asking(peer, parent):
            if parent:
                payload = message_traces.with_trace(payload)
            await self._gossip.send(peer, TOPIC_MESSAGES, payload)

    async def _quarantine(self, effect: Quarantine) -> None:
        await self._gossip.quarantine(
            effect.topic,
            effect.writer,
            effect.key,
            (effect.version.incarnation, effect.version.version),
            effect.reason,
        )

    async def _remove(self, peer: PeerName) -> None:
        try:
            await self._gossip.remove_peer(peer)
        except Conflict as refusal:
            log.info("peer stays known", extra={"peer": peer, "reason": str(refusal)})

    async def _until_done(self, purpose: str, attempt: Callable[[], Awaitable[None]]) -> None:
        with Retried(purpose) as work:
            while True:
                try:
                    return await attempt()
                except DomainError as error:
                    work.failed(error)
                    await asyncio.sleep(RETRY_S)

    async def _read_fence(self, peer: PeerName) -> None:
        returns = b""
        try:
            _, value = await self._gossip.get(fence_book.key_of(peer))
            fence = fence_book.find(value, peer) or await self._migrate_fence(value, peer)
            if fence is not None or peer == self._name:
                returns = await self._returns_of(peer)
            registered = fence_book.life_of(returns, peer)
            if fence is not None:
                fence = fence._replace(is_back=fence_book.is_back(returns, fence))
        except (DomainError, ValueError) as error:
            self._fence_failed(peer, error)
            return
        self._owner.post(lambda now: self._inputs.fence_read(peer, fence, now, registered))
        if fence is not None and fence_book.drop(returns, fence) != returns:
            # A peer that did not know of the removal yet has registered the old life again.
            self._drop(fence)

    async def _returns_of(self, peer: PeerName) -> bytes:
        return await self._joined(fence_book.RETURNS, fence_book.overflow_of(peer))

    async def _joined(self, *keys: str) -> bytes:
        return b"".join([(await self._gossip.get(key))[1] for key in keys])

    async def _migrate_fence(self, value: bytes, peer: PeerName) -> Fence | None:
        """Writes a fence of format 1 in format 2 if it still counts, and returns the result."""
        fence = self._old_removals.fence(value, peer, self._name)
        if fence is None:
            return None
        returns = await self._returns_of(peer)
        if peer != self._name and any(each.peer == peer for each in decode_returns(returns)):
            return None  # It has run since, and decides for itself.
        key = fence_book.key_of(peer)
        await self._change(
            key, lambda now: None if fence_book.find(now, peer) else fence_book.put(now, fence)
        )
        _, value = await self._gossip.get(key)
        return fence_book.find(value, peer)

    async def _write_fence(self, effect: WriteFence) -> None:
        fence = effect.fence

        def fenced(value: bytes) -> bytes | None:
            present = fence_book.find(value, fence.peer)
            is_expected = (present.epoch if present is not None else FIRST) == effect.expected
            return fence_book.put(value, fence) if is_expected else None

        try:
            is_written = await self._change(fence_book.key_of(fence.peer), fenced)
        except (DomainError, ValueError) as error:
            self._fence_failed(fence.peer, error)
            return
        if is_written:
            self._owner.post(lambda now: self._inputs.fence_written(fence, now))
            self._drop(fence)
        else:
            self._owner.post(lambda now: self._inputs.fence_raced(fence.peer, now))

    async def _register(self, effect: RegisterReturn) -> None:
        own = Registration(self._name, effect.epoch, effect.nickname)
        own_key = fence_book.overflow_of(self._name)
        found = FIRST
        rest: dict[str, list[Registration]] = {}

        def with_own(value: bytes) -> bytes:
            nonlocal found, rest
            found = fence_book.life_of(value + overflow, self._name)
            value, rest = fence_book.fill(value, (*effect.others, own))
            return value

        clock = asyncio.get_running_loop().time
        begun = clock()
        try:
            _, overflow = await self._gossip.get(own_key)
            # After a conflict the core asks again, and then it knows more of the others.
            await self._change_returns(fence_book.RETURNS, with_own, attempts=2)
            if own_key in rest:
                await self._overflow({own_key: rest.pop(own_key)})
        except (DomainError, ValueError) as error:
            if not isinstance(error, _Crowded):
                self._registration_failed(error)
            else:
                log.warning("this peer could not register in Coordination yet: %s", error)
                pause_s = self._crowded.next_s() + CROWDED_FACTOR * (clock() - begun)
                await asyncio.sleep(pause_s * self._rng.random())
            self._fence_failed(self._name, error)
        else:
            self._owner.post(lambda now: self._inputs.return_registered(effect.epoch, now, found))
            self._crowded.reset()
            self._registering.succeeded()
            if rest:
                self._begin("overflow", self._overflow(rest))

    async def _overflow(self, lives: dict[str, list[Registration]]) -> None:
        for key, wanted in lives.items():
            await self._change_returns(key, partial(fence_book.register, wanted=wanted), attempts=2)

    async def _record(self, effect: RecordHoldings) -> None:
        try:
            found, fences = await holdings.record(effect, self._joined, self._change)
        except (DomainError, ValueError) as error:
            self._holdings_failed(error)
        else:
            self._recording.succeeded()
            is_local = self._gossip.has_local_coordination
            self._owner.post(
                partial(self._inputs.holdings_recorded, found, fences, is_local=is_local)
            )

    def _holdings_failed(self, error: Exception) -> None:
        self._recording.failed(error)
        self._owner.post(self._inputs.holdings_failed)

    def _drop(self, fence: Fence) -> None:
        """Drops the registration of a life that is over. This is an action of its own, because an
        action must end when the core has its answer."""
        for key in (fence_book.RETURNS, fence_book.overflow_of(fence.peer)):
            work = self._change_returns(key, lambda value: fence_book.drop(value, fence))
            self._begin(("drop", key, fence), work)

    async def _change_returns(
        self, key: str, change: Callable[[bytes], bytes], attempts: int = MAX_SWAPS
    ) -> None:
        """Writes the registered lives only if they change."""

        def changed(value: bytes) -> bytes | None:
            wanted = change(value)
            return wanted if wanted != value else None

        await self._change(key, changed, attempts)

    async def _change(
        self, key: str, change: Callable[[bytes], bytes | None], attempts: int = MAX_SWAPS
    ) -> bool:
        """Replaces a value with the result of `change`. Returns False if `change` returned None."""
        for attempt in range(attempts):
            revision, value = await self._gossip.get(key)
            wanted = change(value)
            if wanted is None:
                return False
            if await self._gossip.compare_and_swap(key, revision, wanted) is not None:
                return True
            # Many peers may have started together.
            await asyncio.sleep(SWAP_AGAIN_S * attempt * self._rng.random())
        raise _Crowded(f"{key} is being written by other peers all the time")

    def _registration_failed(self, error: Exception) -> None:
        """The core does not say when it needs no further try, so the failure expires."""
        self._registering.failed(error)
        if self._expiry:
            self._expiry.cancel()
        self._expiry = asyncio.get_running_loop().call_later(_EXPIRY_S, self._registering.give_up)

    def _fence_failed(self, peer: PeerName, error: Exception) -> None:
        reason = f"fence of {peer} in Coordination: {error}"
        self._owner.post(lambda now: self._inputs.fence_failed(peer, reason, now))

    async def _propose(self, effect: ProposeGenesis) -> None:
        key = genesis_key(effect.family)
        revision, value = await self._gossip.get(key)
        if not revision:
            if effect.genesis is None:
                return
            ours = encode_genesis(effect.genesis)
            if await self._gossip.compare_and_swap(key, 0, ours) is not None:
                value = ours
            else:
                _, value = await self._gossip.get(key)
        genesis = decode_genesis(value)
        self._owner.post(lambda now: self._inputs.genesis_agreed(effect.family, genesis, now))


def _peer_of(action: object) -> PeerName | None:
    """The peer whose fence an action concerns, if the core waits for an answer."""
    match action:
        case ReadFence(peer):
            return peer
        case WriteFence(fence):
            return fence.peer
        case _:
            return None


async def _quietly(what: object, work: Coroutine[Any, Any, None]) -> None:
    """Only developers need to see a failed action, because the core asks again."""
    try:
        await work
    except (DomainError, ValueError) as error:
        log.debug("action failed", extra={"action": what, "reason": str(error)})
