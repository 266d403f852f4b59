"""Attaches the router's own two pods like other pods, and keeps them attached."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from dataclasses import replace
from typing import Protocol

from weave_model.errors import NotReady
from weave_model.prefix import Family, Prefix
from weave_router.core import naming
from weave_router.core.attach import ports
from weave_router.core.attach.probe_pods import ProbePod, probe_pods
from weave_router.core.errors import KernelRefused
from weave_router.core.rules.packet_trace import Journey
from weave_router.kernel.api import Kernel
from weave_router.kernel.firewall.nftables import NftablesError
from weave_router.kernel.pod_link import PodLink
from weave_router.node.node import Node
from weave_router.reconcile.locks import NamedLocks
from weave_runtime.tasks.cancelling import in_thread

# Another test of the router may be running.
_TURN_S = 3.0


class Trace(Protocol):
    """A trace of packets that runs until `end`."""

    def end(self) -> list[Journey]: ...


class Bench(Protocol):
    """What the two pods can do, see `kernel.probes.probe_pods.ProbePods`."""

    def attach(self, pods: Sequence[PodLink]) -> None: ...

    def detach(self) -> None: ...

    def exchange(self, sources: Iterable[Prefix], timeout_s: float) -> set[Family]: ...

    def outdone(self) -> set[Family]: ...

    def watch(self, matches: Iterable[str]) -> Trace: ...

    def reach(self, targets: Collection[Prefix], timeout_s: float) -> set[Prefix]: ...

    def trace_to(self, targets: Collection[Prefix], timeout_s: float) -> list[Journey]: ...

    def trace(self, work: Callable[[], object]) -> list[Journey]: ...


class ProbePlace:
    """The two pods on this node. Belongs to one event loop."""

    def __init__(self, node: Node, kernel: Kernel, bench: Bench, locks: NamedLocks) -> None:
        self.bench = bench
        self.pods: tuple[ProbePod, ...] = ()
        # One test at a time: each trace also shows the packets of the others.
        self.in_use = asyncio.Lock()
        # They have their links, but their ports are closed.
        self._prepared: tuple[ProbePod, ...] = ()
        self._node = node
        self._kernel = kernel
        self._locks = locks

    @contextlib.asynccontextmanager
    async def turn(self, limit_s: float = _TURN_S) -> AsyncIterator[None]:
        """Waits until no other test runs, but not for long. Raises NotReady."""
        try:
            async with asyncio.timeout(limit_s):
                await self.in_use.acquire()
        except TimeoutError as error:
            raise NotReady(
                "the router tests its tunnels now; ask again in a few seconds"
            ) from error
        try:
            yield
        except (NftablesError, OSError) as error:
            raise NotReady(f"the router cannot trace packets: {error}") from error
        finally:
            self.in_use.release()

    async def ensure(self) -> bool:
        """Attaches both pods if one is missing. False: the ranges have no space for them.

        Raises DomainError or OSError.
        """
        wanted = probe_pods(self._node.universes, self._node.mtu)
        if not await self._stands(self.pods, wanted):
            is_prepared = await self._stands(self._prepared, wanted)
            async with self._changing():
                if not is_prepared:
                    await in_thread(lambda: self._attach(wanted))
                await in_thread(lambda: self._open(wanted))
                self._node.data_path.attach_probes(tuple(pod.port for pod in wanted))
                self.pods = wanted
        return bool(wanted)

    async def prepare(self) -> None:
        """Creates the links while the node waits for its peers, so that a network manager shows
        itself before the first pod. Raises DomainError or OSError."""
        wanted = probe_pods(self._node.universes, self._node.mtu)
        if not (self.pods or await self._stands(self._prepared, wanted)):
            async with self._changing():
                await in_thread(lambda: self._attach(wanted))
                closed = (replace(pod.port, open=False) for pod in wanted)
                self._node.data_path.attach_probes(tuple(closed))
                self._prepared = wanted

    @contextlib.asynccontextmanager
    async def _changing(self) -> AsyncIterator[None]:
        async with contextlib.AsyncExitStack() as stack:
            # The reconciler does not touch links whose lock is held.
            for link in naming.PROBE_LINKS:
                await stack.enter_async_context(self._locks.holding(link))
            self._node.data_path.attach_probes(())
            self.pods = self._prepared = ()
            yield

    async def _stands(self, pods: Sequence[ProbePod], wanted: Sequence[ProbePod]) -> bool:
        has_link = self._kernel.has_link
        return pods == wanted and await in_thread(lambda: all(has_link(p.port.link) for p in pods))

    def _attach(self, wanted: Sequence[ProbePod]) -> None:
        self.bench.detach()
        for link in naming.PROBE_LINKS:
            self._kernel.detach(link)
        if not wanted:
            return
        self.bench.attach(
            [
                PodLink(ports.link(pod.port), tuple(ports.neighbours(pod.port)), pod.sandbox)
                for pod in wanted
            ]
        )

    def _open(self, wanted: Sequence[ProbePod]) -> None:
        for pod in wanted:
            opening = ports.opening(pod.port, self._node.own.overlay or (), self._node.tables)
            for failed in self._kernel.apply_to_pod(opening):
                raise KernelRefused(f"cannot open {pod.port.link}: {failed.reason}")
