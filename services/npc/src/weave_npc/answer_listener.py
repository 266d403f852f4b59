"""Holds a DNS answer until the kernel has its addresses, so the pod's first packet passes."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress

from weave_model.prefix import Prefix
from weave_npc.core.names.lookups import Lookups
from weave_npc.core.names.packets import Packet, read_packet
from weave_npc.core.names.reader import Reader
from weave_npc.kernel.answer_queue import AnswerQueue, Held, Lost, Overflow, send_again
from weave_npc.kernel.answer_rules import LEASE_S
from weave_runtime.logs import once_per

# Then an answer goes on without its addresses. Clients ask again after a second or more.
HOLD_S = 0.5
_RENEW_S = LEASE_S / 5
# Then other work of the event loop has its turn.
_TURN_S = 0.005
# Released packets that the kernel may still report as lost.
_REMEMBERED = 4096

log = logging.getLogger(__name__)
log.addFilter(once_per(60))


class AnswerListener:
    """Belongs to one event loop. `settled` returns when the kernel has all lookups.

    The event loop renews the lease itself. So the lease ends whenever nothing reads the queue.
    """

    def __init__(
        self,
        queue: AnswerQueue,
        reader: Reader,
        lookups: Lookups,
        settled: Callable[[], Awaitable[None]],
    ) -> None:
        self._queue = queue
        self._reader = reader
        self._lookups = lookups
        self._settled = settled
        self._loop = asyncio.get_running_loop()
        self._held: dict[int, tuple[Packet, asyncio.TimerHandle]] = {}
        self._released: dict[int, Packet] = {}
        self._wanted = asyncio.Event()
        self._is_writing = False
        # Packets have passed unread, and the queue still has older ones.
        self._has_gap = False
        self._renewed_s = self._loop.time()
        # In the order of the kernel's rules.
        self.resolvers: tuple[Prefix, ...] = ()
        # Answers that went on before their addresses were in the kernel, and those sent again.
        self.late = 0
        self.sent_again = 0
        self._renew()

    async def run(self) -> None:
        """Listens until it is cancelled. Then it releases all packets and closes the queue."""
        self._loop.add_reader(self._queue.fileno(), self._read)
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._write())
                while True:
                    await asyncio.sleep(_RENEW_S)
                    self._renew()
        finally:
            self._loop.remove_reader(self._queue.fileno())
            self._read()
            for number in list(self._held):
                self._let_go(number)
            self._queue.close()

    def _renew(self) -> None:
        try:
            self._queue.renew()
        except OSError as error:
            log.warning("DNS answers pass unread, because loopback fails: %s", error)
            return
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
            numbers, self._is_writing = list(self._held), True
            await self._settled()
            self._is_writing = False
            for number in numbers:
                self._let_go(number)

    def _read(self) -> None:
        end_s = self._loop.time() + _TURN_S
        while (found := self._queue.read()) is not None:
            for each in found:
                match each:
                    case Held():
                        self._take(each)
                    case Lost(number):
                        self._send_again(number)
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
        packet, must_wait = read_packet(held.data), False
        if self._has_gap:
            self._reader.forget_streams()
        try:
            must_wait = packet is not None and self._reader.read(packet, self._loop.time())
        except Exception:
            log.exception("cannot read a DNS answer")
        if packet and must_wait and (self._lookups.has_changes or self._is_writing):
            timer = self._loop.call_later(HOLD_S, self._give_up, held.number)
            self._held[held.number] = packet, timer
            self._wanted.set()
        else:
            self._release(held.number, packet)

    def _give_up(self, number: int) -> None:
        self.late += 1
        self._let_go(number)

    def _let_go(self, number: int) -> None:
        if number in self._held:
            packet, timer = self._held.pop(number)
            timer.cancel()
            self._release(number, packet)

    def _release(self, number: int, packet: Packet | None) -> None:
        self._queue.release(number)
        # The resolver itself repeats a TCP segment.
        if packet is not None and packet.sequence is None:
            self._released[number] = packet
            if len(self._released) > _REMEMBERED:
                del self._released[next(iter(self._released))]

    def _send_again(self, number: int) -> None:
        packet = self._released.pop(number, None)
        if packet and packet.resolver in self.resolvers and self._lookups.asker(packet.pod):
            # Its own pod may be the one that has gone.
            with suppress(OSError):
                send_again(packet, self.resolvers.index(packet.resolver))
                self.sent_again += 1
