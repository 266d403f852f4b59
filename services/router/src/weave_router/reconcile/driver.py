"""Drives `PeerPaths`: gives it inputs and the time, and performs its effects. Decides nothing."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Executor
from functools import partial
from typing import TYPE_CHECKING, Protocol

from weave.gossip.v1 import gossip_pb2
from weave_model.errors import Absent, DomainError
from weave_model.prefix import Prefix
from weave_router.core import naming
from weave_router.core.chosen_mode import StoredMode
from weave_router.core.encryption import Mode
from weave_router.core.paths import effects
from weave_router.core.paths.port_trials import Datagram
from weave_router.core.paths.prober import Target
from weave_router.core.paths.probes import ProbeKind
from weave_router.core.planner.underlay_search import TcpPath
from weave_router.core.planner.wireguard import found_rounds
from weave_router.core.rules.closed_ports import SPARE_PORT, wireguard_port
from weave_router.core.state import KernelState
from weave_router.kernel.api import Kernel
from weave_router.node.node import Node
from weave_router.node.problems import Problem
from weave_router.reconcile.path_report import PathReport
from weave_router.reconcile.threads import run_in
from weave_runtime.observability.logs import once_per
from weave_runtime.rpc.status import domain_errors
from weave_runtime.tasks.waits import is_set_within

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

# Probes that are due within this time are sent together.
_QUANTUM_S = 0.02
# The loop's timers count whole milliseconds, and would end just before a deadline.
_ROUNDING_S = 0.002
# A decision may visit all peers. The pause after it is this many times as long, so a burst of
# inputs shares one decision and leaves time for other work.
_PAUSE_FACTOR = 5
# gossip may try several addresses of a peer.
_TCP_TIMEOUT_S = 15.0
_BIND_S = 2.0

log = logging.getLogger(__name__)
log.addFilter(once_per(600))


class Echo(Protocol):
    """See `kernel.probes.echo.EchoSocket`."""

    def fileno(self) -> int: ...

    def send(self, target: Target, size: int, token: int) -> None: ...

    def received(self) -> Iterable[int]: ...

    def close(self) -> None: ...


class Wire(Protocol):
    """See `kernel.probes.trial_socket.TrialSocket`."""

    def fileno(self) -> int: ...

    def send(self, datagram: Datagram, source: Prefix | None) -> None: ...

    def received(self) -> Iterable[Datagram]: ...

    def close(self) -> None: ...


class Driver:
    """The only part that changes `node.paths`. Belongs to one event loop."""

    def __init__(
        self, node: Node, kernel: Kernel, executor: Executor, replan: Callable[[], None]
    ) -> None:
        self.report = PathReport(node)
        self._node = node
        self._paths = node.paths
        self._kernel = kernel
        self._executor = executor
        self._replan = replan
        self._wake = asyncio.Event()
        self._echoes: Mapping[ProbeKind, Echo] = {}
        self._wire: Wire | None = None
        self._decide_at = self._sleeps_until = 0.0

    async def adopt(self, found: KernelState, stored: StoredMode | None) -> None:
        """Takes over the paths of the last process."""
        if stored is not None:
            self._paths.restore(stored)
        if self._paths.own.mode is not Mode.OFF or found_rounds(found):
            await self._find_wireguard()
        self._paths.adopt(found, self._node.universes)
        self.decide()

    def refresh(self) -> None:
        """The node's facts have changed. Never blocks."""
        if not self._paths.is_stale and (gather_s := self._node.mesh.gather_s):
            self._decide_at = max(self._decide_at, time.monotonic() + gather_s)
        self._paths.learn(self._node.facts())
        self._wake.set()

    def decide(self) -> None:
        """Brings `wanted` up to date now."""
        self.refresh()
        began = time.thread_time()
        while self._paths.is_stale:
            self._paths.decide(time.monotonic(), int(time.time() * 1000))
            self.report.update(time.monotonic())
            self.refresh()
            self._decide_at = time.monotonic() + _PAUSE_FACTOR * (time.thread_time() - began)

    def begin_round(self) -> Callable[[], None]:
        """The reconciler is about to plan. It calls the result when the kernel has that plan."""
        self.decide()
        wanted = self._paths.wanted

        def end_round() -> None:
            self._paths.kernel_applied(wanted, time.monotonic())
            self._wake.set()

        return end_round

    def hint_mtu(self, address: Prefix, mtu: int) -> bool:
        """See `PeerPaths.hint_mtu`. The probes leave after the caller has returned to the loop."""
        is_news = self._paths.hint_mtu(address, mtu, time.monotonic())
        if is_news and self._paths.next_deadline() < self._sleeps_until:
            self._wake.set()
        return is_news

    def choose_mode(self, mode: Mode) -> None:
        """Chooses a mode for all nodes. Raises Conflict or NotReady."""
        self.refresh()
        self._paths.choose_mode(mode, int(time.time() * 1000))

    def rotate_keys(self) -> None:
        """Begins a key rotation of all nodes. Raises Conflict."""
        self.refresh()
        self._paths.rotate_keys(self._node.mesh.title)

    async def run(
        self,
        gossip: GossipAsyncStub,
        echoes: Mapping[ProbeKind, Echo],
        bind: Callable[[], Wire] | None = None,
    ) -> None:
        """Drives forever, and closes the sockets at the end. `bind` opens the fallback port."""
        loop, paths, self._echoes = asyncio.get_running_loop(), self._paths, echoes
        paths.start_probes(echoes)
        for kind, echo in echoes.items():
            loop.add_reader(echo.fileno(), self._hear, kind)
        try:
            async with asyncio.TaskGroup() as tasks:
                if bind is not None:
                    tasks.create_task(self._bind(bind))
                while True:
                    # Answers that wait in a socket are not lost, however late this process is.
                    now = time.monotonic()
                    self._hear(*echoes)
                    self._hear_ports()
                    if paths.is_stale and now >= self._decide_at:
                        self.decide()
                        # Probes must not wait for the decision, or their RTT would include it.
                        now = time.monotonic()
                        self._hear(*echoes)
                    paths.tick(now)
                    for effect in paths.take_effects():
                        self._perform(effect, tasks, gossip)
                    self._wake.clear()
                    at = max(paths.next_deadline(), now + _QUANTUM_S)
                    at = min(at, self._decide_at) if paths.is_stale else at
                    self._sleeps_until = at
                    await is_set_within(self._wake, at + _ROUNDING_S - time.monotonic())
        finally:
            for each in (*echoes.values(), self._wire):
                if each:
                    loop.remove_reader(each.fileno())
                    each.close()

    def _perform(
        self, effect: effects.Effect, tasks: asyncio.TaskGroup, gossip: GossipAsyncStub
    ) -> None:
        try:
            match effect:
                case effects.SendProbe(kind, probe):
                    self._paths.probe_sent(kind, probe.token, time.monotonic())
                    self._echoes[kind].send(probe.target, probe.size, probe.token)
                    # An answer must not wait for the other probes, or its RTT would include them.
                    self._hear(kind)
                case effects.SendPortProbe(datagram, source):
                    assert self._wire is not None
                    self._wire.send(datagram, source)
                case effects.Replan():
                    self._replan()
                case effects.FindWireGuard():
                    tasks.create_task(self._find_wireguard())
                case effects.ArrangeDevices():
                    tasks.create_task(self._arrange(effect))
                case effects.FindTcpPath():
                    tasks.create_task(self._find_tcp_path(effect, gossip))
        except OSError as error:
            log.debug("could not send a probe", extra={"reason": str(error)})

    def _hear(self, *kinds: ProbeKind) -> None:
        paths = self._paths
        for kind in kinds:
            for token in self._echoes[kind].received():
                paths.probe_answered(kind, token, time.monotonic())
                if paths.is_stale or paths.next_deadline() < self._sleeps_until:
                    self._wake.set()

    def _hear_ports(self) -> None:
        for datagram in self._wire.received() if self._wire else ():
            self._paths.port_probe_received(datagram, time.monotonic())
            self._wake.set()

    async def _bind(self, bind: Callable[[], Wire]) -> None:
        while self._wire is None:
            try:
                self._wire = bind()
            except OSError as error:
                text = (
                    f"cannot find a way around blocked ports: UDP {SPARE_PORT}: {error}; end the "
                    f"program that has this port, the router tries again every {_BIND_S:g} s"
                )
                self._node.problems.tell("ports", [Problem("ports-not-tried", text)])
                await asyncio.sleep(_BIND_S)
        self._node.problems.tell("ports", [])
        asyncio.get_running_loop().add_reader(self._wire.fileno(), self._hear_ports)
        self._paths.start_port_probes()
        self._wake.set()

    async def _find_wireguard(self) -> None:
        is_there = await run_in(self._executor, self._kernel.has_wireguard)
        self._paths.wireguard_found(time.monotonic(), is_there=is_there)
        self._wake.set()

    async def _arrange(self, request: effects.ArrangeDevices) -> None:
        found, reason = [], ""
        try:
            for round_, given in request.tunnels.items():
                name, tunnels = naming.wireguard(round_), None if given is None else given.values()
                call = partial(self._kernel.arrange_wireguard, name, tunnels, time.time())
                found.append(await run_in(self._executor, call))
        except OSError as error:
            reason = str(error) or repr(error)
        if reason and self._paths.own.failure is None:
            # The device may be gone, which only a new read of the kernel shows.
            self._node.on_change()
        self._paths.devices_arranged(request, found, reason, time.monotonic())
        self._wake.set()

    async def _find_tcp_path(self, asked: effects.FindTcpPath, gossip: GossipAsyncStub) -> None:
        request = gossip_pb2.FindTcpPathRequest(
            peer=str(asked.peer),
            port=wireguard_port(asked.round),
            only_existing=asked.only_existing,
            udp_open=asked.udp_open,
            udp_blocked=asked.udp_blocked,
        )
        path = None
        try:
            with domain_errors():
                answer = await gossip.FindTcpPath(request, timeout=_TCP_TIMEOUT_S)
            path = TcpPath(answer.local_port, is_udp_open=answer.udp_open)
        except Absent:
            # WireGuard has left the path, and its device was not read since.
            pass
        except DomainError as error:
            title = self._node.mesh.title(asked.peer)
            log.warning("->[%s]: no path over UDP or TCP: %s", title, error)
        self._paths.tcp_path_found(asked, path, time.monotonic())
        self._wake.set()
