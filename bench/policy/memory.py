"""Memory of the policy service by the number of pods that it knows.

The other services of a node run meanwhile. The PSS of a process has only its part of the libraries
that it shares with them.
"""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

from bench.figures import Row
from bench.policy import service
from bench.processes import pss_mb
from tests.kernel.namespaces import netns
from weave_lab import Lab, LabSpec

PODS, POLICIES = (1000, 5000, 10000), 1000


def rows(folder: Path) -> list[Row]:
    """Starts the service once with each number of pods."""
    found = []
    with Lab.up(LabSpec(name="b-memory", nodes=1)):
        for pods in PODS:
            with netns("bench") as space:
                size = space.call(partial(asyncio.run, _size_mb(folder / str(pods), pods)))
            what = f"memory of npc on a node, {pods:,} pods known (PSS)"
            found.append(Row(what, f"{size:.1f} MB", "", size, unit=" MB"))
    return found


async def _size_mb(folder: Path, pods: int) -> float:
    async with service.running(folder, pods, POLICIES) as made:
        await made.admit_all(pods)
        return pss_mb(made.process.pid)
