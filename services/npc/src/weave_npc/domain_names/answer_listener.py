"""Holds a DNS answer until the kernel has its addresses, so the pod's first packet passes."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress

from weave_model.prefix import Prefix
from weave_npc.core.names.pace import Pace
from weave_npc.core.names.packets import Packet, read_packet
from weave_npc.core.names.reader import Reader, Taught
from weave_npc.kernel.answer_queue import AnswerQueue, Held, Lost, Overflow, Ticket, send_again
from weave_npc.kernel.answer_rules import LEASE_S
from weave_runtime.observability.logs import once_per
from weave_runtime.tasks.retried import Retried

# Then an answer goes on without its addresses. The writer may first have to end a comparison of
# large sets, which takes more than a second. Stub resolvers give up after five.
HOLD_S = 3.0
_RENEW_S = LEASE_S / 5
# Then other work of the event loop has its turn.
_TURN_S = 0.005
# Released packets that the kernel may still report as lost.
_REMEMBERED = 4096

log = logging.getLogger(__name__)
log.addFilter(once_per(60))


class AnswerListener:
    """Belongs to one event loop. `write` returns when the kernel has all lookups.

    The event loop renews the lease itself. So the lease ends whenever nothing reads the queue.
    """

    def __init__(
        self,
        queue: AnswerQueue,
        reader: Reader,
        write: Callable[[], Awaitable[None]],
        on_learned: Callable[[], None] = lambda: None,
    ) -> None:
        """`on_learned` is called before an answer of an allowed name goes on."""
        self._on_learned = on_learned
        self._queue = queue
        self._reader = reader
        self._write_lookups = write
        self._pace = Pace()
        self._loop = asyncio.get_running_loop()
        self._held: dict[Ticket, tuple[Packet, asyncio.TimerHandle]] = {}
        self._released: dict[Ticket, Packet] = {}
        self._wanted = asyncio.Event()
        # Addresses that wait for a transaction, and those in the one that runs.
        self._unwritten: set[Prefix] = set()
        self._writing: set[Prefix] = set()
        # The held packets for each port of a pod.
        self._ports: Counter[tuple[Prefix, int]] = Counter()
        # Packets have passed unread, and the queue still has older ones.
        self._has_gap = False
        self._renewed_s = self._loop.time()
        # In the order of the kernel's rules.
        self.resolvers: tuple[Prefix, ...] = ()
        # Answers that went on before their addresses were in the kernel, and those sent again.
        self.late = 0
        self.sent_again = 0
        self._renewing = Retried("read DNS answers")
        self._renew()

    async def run(self) -> None:
        """Listens until it is cancelled. Then it releases all packets and closes the queue."""
        self._loop.add_reader(self._queue.fileno(), self._read)
        try:
            self._read()
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._write())
                while True:
                    await asyncio.sleep(_RENEW_S)
                    self._renew()
        finally:
            self._renewing.give_up()
            self._loop.remove_reader(self._queue.fileno())
            self._read()
            for ticket in list(self._held):
                self._let_go(ticket)
            self._queue.close()

    def _renew(self) -> None:
        try:
            self._queue.renew()
        except OSError as error:
            self._renewing.failed(f"loopback fails: {error}")
            return
        self._renewing.succeeded()
        now_s = self._loop.time()
        if now_s - self._renewed_s > LEASE_S - _RENEW_S:
            log.warning("DNS answers may have passed unread, because npc did not run in time")
            self._has_gap = True
            self._read()
        self._renewed_s = now_s

    async def _write(self) -> None:
        while True:
            await self._wanted.wait()
            self._wanted.clear()
            tickets, self._writing, self._unwritten = list(self._held), self._unwritten, set()
            await self._write_lookups()
            self._writing = set()
            for ticket in tickets:
                self._let_go(ticket)

    def _read(self) -> None:
        end_s = self._loop.time() + _TURN_S
        while (found := self._queue.read()) is not None:
            for each in found:
                match each:
                    case Held():
                        self._take(each)
                    case Lost(ticket):
                        self._send_again(ticket)
                    case Overflow():
                        log.warning("DNS answers passed unread, because the queue was full")
                        self._has_gap = True
            if self._loop.time() > end_s:
                return
        self._released.clear()
        if self._has_gap:
            self._has_gap = False
            self._reader.forget_streams()

    def _take(self, held: Held) -> None:
        packet, taught, now_s = read_packet(held.data), Taught(), self._loop.time()
        if self._has_gap:
            self._reader.forget_streams()
        try:
            taught = self._reader.read(packet, now_s) if packet else taught
        except Exception:
            log.exception("cannot read a DNS answer")
        if taught.addresses:
            self._on_learned()
        self._unwritten |= taught.opened
        if packet is None or not self._must_wait(packet, taught):
            self._release(held.ticket, packet)
            return
        delay_s = self._pace.delay_s(packet.pod, now_s)
        timer = self._loop.call_later(delay_s + HOLD_S, self._give_up, held.ticket)
        self._held[held.ticket] = packet, timer
        self._ports[packet.pod, packet.port] += 1
        if delay_s:
            self._loop.call_later(delay_s, self._wanted.set)
            if packet.sequence is None:
                # It must not keep the answers of other pods from the queue.
                self._queue.drop(held.ticket)
        else:
            self._wanted.set()

    def _must_wait(self, packet: Packet, taught: Taught) -> bool:
        if packet.sequence is not None and (packet.pod, packet.port) in self._ports:
            # A retransmission must not overtake the segment that waits.
            return True
        return not all(map(taught.addresses.isdisjoint, (self._unwritten, self._writing)))

    def _give_up(self, ticket: Ticket) -> None:
        self.late += 1
        self._let_go(ticket)

    def _let_go(self, ticket: Ticket) -> None:
        if ticket in self._held:
            packet, timer = self._held.pop(ticket)
            timer.cancel()
            self._ports[packet.pod, packet.port] -= 1
            if not self._ports[packet.pod, packet.port]:
                del self._ports[packet.pod, packet.port]
            self._release(ticket, packet)

    def _release(self, ticket: Ticket, packet: Packet | None) -> None:
        self._queue.release(ticket)
        # The resolver itself repeats a TCP segment.
        if packet is not None and packet.sequence is None:
            self._released[ticket] = packet
            if len(self._released) > _REMEMBERED:
                del self._released[next(iter(self._released))]

    def _send_again(self, ticket: Ticket) -> None:
        packet = self._released.pop(ticket, None)
        if packet and packet.resolver in self.resolvers:
            # Its own pod may be the one that has gone.
            with suppress(OSError):
                send_again(packet, self.resolvers.index(packet.resolver))
                self.sent_again += 1
