"""The steps of an attach and their undo; docs/adr/0003-two-phase-attach.md.

Invariants:

- The steps of one key never run in parallel. An undo belongs to its ADD.
- A DEL may come while an ADD of its key is running. It stops the ADD, waits for its undo, and then
  runs. So a client that cleans up after a timeout leaves nothing behind.
- An ADD undoes only what it created. It never changes an attachment that existed before (S18).
- An address is released after its interface and its policy are gone. So the next owner of the
  address inherits neither.
- If an undo fails, `postpone` gets the remaining work and does it later.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import TypeVar

from weave_cni_shim.addresses.source import AddressSource
from weave_cni_shim.attach import shaping
from weave_cni_shim.attach.turns import Turn, Turns
from weave_cni_shim.clients.backends import Npc, Router
from weave_cni_shim.core.bandwidth import Limits
from weave_cni_shim.core.frame import Request
from weave_cni_shim.core.port import Allocated, LiveAttachment, Port, PreparedPort
from weave_cni_shim.core.result import Attached
from weave_cni_shim.errors import AlreadyAttached
from weave_model.attachment import AttachmentKey, Route, Workload
from weave_model.errors import Aborted, Absent, DomainError, TimedOut
from weave_model.host_ports import HostPort
from weave_model.subnets import is_of_attach
from weave_runtime.observability import telemetry
from weave_runtime.tasks.cancelling import uninterrupted

# Time of an ADD reserved for the steps after the allocation, which may have to wait for space.
STEPS_S = 10.0
# Time of an ADD reserved for its undo. The spool finishes an undo that takes longer.
UNDO_S = 10.0

T = TypeVar("T")
U = TypeVar("U")

log = logging.getLogger(__name__)
tracer = telemetry.tracer(__name__)


@dataclass(frozen=True, slots=True)
class AttachRequest:
    """A request for an attach."""

    key: AttachmentKey
    netns: str
    # The DEL that undoes it.
    removal: Request
    source: AddressSource
    workload: Workload = field(default_factory=Workload)
    routes: tuple[Route, ...] | None = None
    mtu: int = 0
    mac: bytes = b""
    host_ports: tuple[HostPort, ...] = ()
    limits: Limits = field(default_factory=Limits)


class Attacher:
    """Runs attaches and detaches with the address source, the router and npc."""

    def __init__(
        self,
        router: Router,
        npc: Npc,
        *,
        timeout_s: float,
        postpone: Callable[[Request], Awaitable[None]],
    ) -> None:
        self._router = router
        self._npc = npc
        self._timeout_s = timeout_s
        self._undo_s = min(UNDO_S, timeout_s / 4)
        self._postpone = postpone
        self.turns = Turns()
        # Each ADD with a bandwidth limit sets it.
        self.has_limited = asyncio.Event()

    @property
    def enforces_policy(self) -> bool:
        """Whether npc must admit each pod before its port opens."""
        return self._npc.must_admit

    async def attach(self, wanted: AttachRequest, *, spent_s: float = 0.0) -> Attached:
        """Creates an attachment. Raises DomainError, or CniError of an IPAM plugin.

        An error or a cancellation leaves nothing behind, except AlreadyAttached: then the
        attachment existed and is unchanged. Everything, including an undo, ends within the time of
        an ADD minus `spent_s`.
        """
        # The steps put their allocation here. The undo must release it.
        allocated: list[Allocated] = []
        loop = asyncio.get_running_loop()
        end = loop.time() + self._timeout_s - self._undo_s - spent_s
        async with self.turns.turn_to_add(wanted.key) as turn:
            try:
                return await self._in_time(turn, wanted, allocated, max(end - loop.time(), 0.0))
            except AlreadyAttached:
                raise
            except BaseException:
                # Also for CancelledError: nothing may stay behind.
                await uninterrupted(self._undo(turn, wanted, allocated))
                raise

    async def detach(self, key: AttachmentKey, netns: str, source: AddressSource) -> None:
        """Removes an attachment in any state. Idempotent. Raises an error
        if a part of it remains."""
        async with self.turns.turn_to_remove(key):
            await self._remove(key, netns, source)

    async def detach_dead(self, key: AttachmentKey, source: AddressSource) -> bool:
        """Like `detach`, but changes nothing and returns False if the attachment is alive again."""
        async with self.turns.turn(key):
            if any(item.key == key and item.sandbox_exists for item in await self._live(key)):
                return False
            await self._remove(key, "", source)
            return True

    async def _in_time(
        self, turn: Turn, wanted: AttachRequest, allocated: list[Allocated], steps_s: float
    ) -> Attached:
        try:
            async with turn.in_time(steps_s):
                return await self._steps(wanted, allocated, steps_s)
        except TimeoutError as error:
            raise TimedOut(f"attach: not finished within {self._timeout_s:g} s") from error

    async def _steps(
        self, wanted: AttachRequest, allocated: list[Allocated], steps_s: float
    ) -> Attached:
        key = wanted.key
        with tracer.span("ipam.Allocate"):
            given = await _step("address", self._allocate(wanted, steps_s))
        if given.existed:
            await self._clear_leftover(wanted)
        allocated.append(given)
        port = Port(
            key=key,
            netns=wanted.netns,
            addresses=tuple(address.host for address in given.addresses),
            generation=given.generation,
            workload=wanted.workload,
            routes=wanted.routes if given.routes is None else given.routes,
            mtu=wanted.mtu,
            mac=wanted.mac,
            host_ports=wanted.host_ports,
            subnets=tuple(a.subnet for a in given.addresses if is_of_attach(key.network)),
        )
        if self._npc.must_admit:
            preparing = asyncio.ensure_future(self._prepare(port))
            prepared, is_open = await _both(preparing, self._admit_and_open(port, preparing))
        else:
            prepared = await self._prepare(port)
            is_open = prepared.is_open
        if len(prepared.gateways) != len(port.addresses):
            raise DomainError(f"interface: {len(prepared.gateways)} gateways from the router")
        if wanted.limits:
            limiting = shaping.limit(key, prepared.host_interface, prepared.mtu, wanted.limits)
            await _step("bandwidth", limiting)
            self.has_limited.set()
        if not is_open:
            await self._open(port)
        return Attached(
            interface=key.interface,
            netns=wanted.netns,
            mac=prepared.mac,
            host_interface=prepared.host_interface,
            host_mac=prepared.host_mac,
            mtu=prepared.mtu,
            addresses=port.addresses,
            gateways=prepared.gateways,
            routes=prepared.routes,
            dns=given.dns,
        )

    async def _prepare(self, port: Port) -> PreparedPort:
        with tracer.span("router.Prepare"):
            opens = not self._npc.must_admit
            return await _step("interface", self._router.prepare(port, opens=opens))

    async def _admit(self, port: Port) -> None:
        with tracer.span("npc.Admit"):
            await _step("policy", self._npc.admit(port))

    async def _admit_and_open(self, port: Port, preparing: asyncio.Future[PreparedPort]) -> bool:
        """Opens the port as soon as its policies are loaded. False: the router does not know the
        port yet.

        If Prepare is still running, the router opens the port directly after it. This saves the
        time of one call.
        """
        await self._admit(port)
        if preparing.done() and (preparing.cancelled() or preparing.exception()):
            return False
        try:
            await self._open(port)
        except Aborted:
            return False
        return True

    async def _open(self, port: Port) -> None:
        with tracer.span("router.Activate"):
            try:
                await _step("activation", self._router.activate(port.key, port.generation))
            except Absent as error:
                raise Aborted(str(error)) from error

    async def _allocate(self, wanted: AttachRequest, steps_s: float) -> Allocated:
        timeout_s = max(steps_s - STEPS_S, steps_s / 2)
        return await wanted.source.obtain(wanted.key, wanted.workload, timeout_s)

    async def _clear_leftover(self, wanted: AttachRequest) -> None:
        """Removes the remains of an interrupted ADD. Raises AlreadyAttached if
        the attachment is alive."""
        # A restarted container has a new sandbox. The old one may exist a moment longer.
        if await self._is_attached(wanted.key, wanted.netns):
            raise AlreadyAttached(f"{wanted.key} is attached already")
        await _step("leftover", self._router.detach(wanted.key, wanted.netns))

    async def _is_attached(self, key: AttachmentKey, netns: str = "") -> bool:
        """Whether the port is open. With `netns`, the attachment must be in that sandbox."""
        live = await self._live(key, netns)
        return any(item.key == key and item.sandbox_exists and item.is_open for item in live)

    async def _live(self, key: AttachmentKey, netns: str = "") -> list[LiveAttachment]:
        return await _step("interface", self._router.attachments(key.network, netns))

    async def _undo(
        self, turn: Turn, wanted: AttachRequest, allocated: Sequence[Allocated]
    ) -> None:
        key = wanted.key
        is_ours = bool(allocated)
        try:
            async with asyncio.timeout(self._undo_s):
                # The answer to an allocation may be lost. A new allocation must be released, and
                # one that existed before must stay.
                is_ours = is_ours or not await self._is_attached(key)
                if is_ours:
                    generation = allocated[0].generation if allocated else 0
                    await self._remove(key, wanted.netns, wanted.source, generation)
        except Exception as error:  # noqa: BLE001 - the rest of the undo is stored for later
            why = str(error) or f"not finished within {self._undo_s:g} s"
            log.warning("could not undo an attach: %s", why, extra={"attachment": str(key)})
            if is_ours:
                turn.note_failed_removal()
                await self._keep(wanted)

    async def _keep(self, wanted: AttachRequest) -> None:
        try:
            await self._postpone(wanted.removal)
        except OSError as error:
            log.error(  # noqa: TRY400 - the disk is full, not the program wrong
                "could not store the undo of an attach: %s",
                error,
                extra={"attachment": str(wanted.key)},
            )

    async def _remove(
        self, key: AttachmentKey, netns: str, source: AddressSource, generation: int = 0
    ) -> None:
        await _step("interface", self._router.detach(key, netns))
        await shaping.release(key)
        await _step("policy", self._npc.retire(key))
        await _step("address", source.give_back(key, generation))


async def _step(name: str, call: Awaitable[T]) -> T:
    """Waits for a step. Its error names the step."""
    try:
        return await call
    except DomainError as error:
        raise type(error)(f"{name}: {error}") from error


async def _both(first: Awaitable[T], second: Awaitable[U]) -> tuple[T, U]:
    """Waits for two steps. If one fails, the other still ends before the undo begins."""
    tasks = asyncio.ensure_future(first), asyncio.ensure_future(second)
    await asyncio.gather(*tasks, return_exceptions=True)
    if (error := tasks[0].exception() or tasks[1].exception()) is not None:
        raise error
    return tasks[0].result(), tasks[1].result()
