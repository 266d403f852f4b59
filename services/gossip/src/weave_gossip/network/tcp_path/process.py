"""Starts the process that copies datagrams, and talks to it."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import sys
from collections.abc import Callable

from weave_gossip.core.messages import Refusal, RefusalCode
from weave_gossip.network.errors import LinkError
from weave_gossip.network.link.framing import CLOSED_BY_PEER
from weave_gossip.network.tcp_path.orders import (
    Event,
    Order,
    Report,
    read_event,
    write_end,
    write_order,
)


class Process:
    """Runs only while there are paths. Belongs to one event loop."""

    def __init__(self, on_event: Callable[[Report], None], on_end: Callable[[], None]) -> None:
        """`on_event` learns of a path, and `on_end` that all paths have ended with the process."""
        self._on_event = on_event
        self._on_end = on_end
        self._orders: socket.socket | None = None
        self._starting = asyncio.Lock()
        # Paths before the end of their handshake.
        self._opening: dict[int, asyncio.Future[Report]] = {}
        self._reaping: set[asyncio.Task[int]] = set()

    async def carry(self, order: Order, connection: socket.socket, local: socket.socket) -> None:
        """Gives a path to the process, and closes the sockets here. Returns when the path carries
        datagrams. Raises OSError, and LinkError if its TLS fails."""
        with connection, local:
            async with self._starting:
                orders = self._orders or await self._start()
            write_order(orders, order, connection.fileno(), local.fileno())
        self._opening[order.number] = opening = asyncio.get_running_loop().create_future()
        try:
            report = await opening
        except asyncio.CancelledError:
            self.end(order.number)
            raise
        finally:
            del self._opening[order.number]
        if report.event is Event.ENDED:
            refusal = Refusal(RefusalCode.UNSPECIFIED, f"TLS failed: {report.failure}")
            raise LinkError(refusal if report.failure else CLOSED_BY_PEER)

    def end(self, number: int) -> None:
        """Ends a path. It brings WireGuard no packet any more."""
        if self._orders is not None:
            # If the process has exited, so has the path.
            with contextlib.suppress(OSError):
                write_end(self._orders, number)

    async def close(self) -> None:
        """Ends the process and its paths. Idempotent."""
        self._end()
        if self._reaping:
            await asyncio.wait(self._reaping)

    async def _start(self) -> socket.socket:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            ours.setblocking(False)
            # It must not get the secret of the mesh.
            environment = {k: v for k, v in os.environ.items() if k.startswith("PYTHON")}
            command = [sys.executable, "-m", "weave_gossip.network.tcp_path"]
            try:
                process = await asyncio.create_subprocess_exec(
                    *command, stdin=theirs.fileno(), env=environment
                )
            except BaseException:
                ours.close()
                raise
        reaping = asyncio.get_running_loop().create_task(process.wait())
        self._reaping.add(reaping)
        reaping.add_done_callback(self._reaping.discard)
        asyncio.get_running_loop().add_reader(ours, self._listen, ours)
        self._orders = ours
        return ours

    def _listen(self, orders: socket.socket) -> None:
        """Reads only one event. So `carry` returns before the end of its path is reported."""
        try:
            report = read_event(orders)
        except BlockingIOError:
            return
        except EOFError, OSError:
            self._end()
            self._on_end()
        else:
            self._settle(report)
            self._on_event(report)

    def _settle(self, report: Report) -> None:
        opening = self._opening.get(report.number)
        if opening is not None and not opening.done():
            opening.set_result(report)

    def _end(self) -> None:
        """The process notices that its input has ended."""
        orders, self._orders = self._orders, None
        if orders is not None:
            asyncio.get_running_loop().remove_reader(orders)
            orders.close()
        for number in self._opening:
            self._settle(Report(number, Event.ENDED, "the process for TCP paths has ended"))
