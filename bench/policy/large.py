"""What large policies cost npc, each at its size and at a tenth of it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from bench.figures import Row
from bench.plugin import BenchError
from bench.policy import cluster, service
from bench.policy.service import Service
from bench.processes import peak_mib, processor_s
from tests import large_policies
from tests.kernel.namespaces import netns
from weave.npc.v1 import npc_pb2

PODS = 1000
Shape = Callable[[int, Random], list[dict[str, Any]]]
SHAPES: dict[str, tuple[Shape, int]] = {
    "{:,} ipBlocks": (large_policies.blocks, 15_000),
    "{0:,} peers with {0:,} ranges": (large_policies.peers_with_ranges, 500),
    "{:,} wide selectors among 1,000 pods": (large_policies.wide_selectors, 2000),
    "{:,} small policies": (large_policies.small_policies, 10_000),
}
# Each fills the limit of a policy, with the spaces of the stand-in's JSON.
_LARGEST: dict[str, tuple[Shape, int]] = {
    "{:,} ipBlocks": (large_policies.blocks, 47_000),
    "{:,} wide selectors": (large_policies.wide_selectors, 16_500),
    "{:,} IPv6 exceptions": (large_policies.exceptions, 41_000),
}
_MOST_FOR_TENFOLD = 12
_POLICIES = f"/apis/networking.k8s.io/v1/namespaces/{cluster.team(0)}/networkpolicies"
_LOOK_S, _IDLE_S = 0.01, 0.3


class Cost(NamedTuple):
    """The CPU time includes that of the kernel, and of the comparison that may follow."""

    cpu_s: float
    mib: float
    # From the last event until the kernel has all.
    delay_s: float

    def __str__(self) -> str:
        return f"{self.cpu_s:.2f} s of CPU, {self.mib:.0f} MiB, in force after {self.delay_s:.2f} s"


def rows(folder: Path) -> list[Row]:
    """Each size gets a new process and a new table."""
    return list(_rows(folder))


def _rows(folder: Path) -> Iterator[Row]:
    for title, (shape, size) in SHAPES.items():
        tenth, whole = (_cost(folder, shape, each) for each in (size // 10, size))
        measure = f"{title.format(size)}, against a tenth"
        yield Row(measure, str(whole), str(tenth), whole.cpu_s / tenth.cpu_s, _MOST_FOR_TENFOLD)
    for title, (shape, size) in _LARGEST.items():
        cost = _cost(folder, shape, size)
        yield Row(f"a policy of 2 MiB: {title.format(size)}", str(cost), "", cost.cpu_s, unit=" s")


def _cost(folder: Path, shape: Shape, size: int) -> Cost:
    async def measure() -> Cost:
        async with service.running(folder / f"{shape.__name__}-{size}", PODS, 0) as made:
            await made.admit_all(PODS)
            pid, specs = made.process.pid, shape(size, Random(0))
            cpu_s, mib = await _until_idle(pid), peak_mib(pid)
            for number, spec in enumerate(specs):
                item = {"metadata": {"namespace": cluster.team(0)}, "spec": spec}
                await made.api.put(f"{_POLICIES}/large-{number}", item)
            delay_s = await _until_in_force(made, len(specs))
            return Cost(await _until_idle(pid) - cpu_s, peak_mib(pid) - mib, delay_s)

    with netns("bench") as space:
        return space.call(lambda: asyncio.run(measure()))


async def _until_in_force(made: Service, policies: int) -> float:
    begun = time.perf_counter()
    while (await made.stub.GetStatus(npc_pb2.GetStatusRequest())).policies < policies:  # noqa: ASYNC110 - another process
        await asyncio.sleep(_LOOK_S)
    # It returns when the kernel has all that npc knows.
    await made.admit(0)
    seconds = time.perf_counter() - begun
    for problem in (await made.stub.GetStatus(npc_pb2.GetStatusRequest())).problems:
        raise BenchError(f"{problem.policy}: {'; '.join(problem.texts)}")
    return seconds


async def _until_idle(pid: int) -> float:
    """Returns the CPU time of the process so far."""
    before, now = -1.0, processor_s(pid)
    while now - before > _IDLE_S / 20:
        await asyncio.sleep(_IDLE_S)
        before, now = now, processor_s(pid)
    return now
