"""How long npc needs to restore its table after `nft flush ruleset`."""

from __future__ import annotations

import asyncio
import time
from functools import partial
from pathlib import Path
from statistics import median

from bench.figures import Row, ms
from bench.policy import service
from tests.kernel.namespaces import netns
from weave.npc.v1 import npc_pb2
from weave_netlink import policy_table
from weave_netlink.nftables import Messages
from weave_netlink.transactions import TransactionSocket

_PODS, _POLICIES = 5000, (10, 1000)
_FLUSHES = 10
_PATIENCE_S = 60


def rows(folder: Path) -> list[Row]:
    """One for a cluster with few policies, and one for a cluster with many."""
    found = []
    for policies in _POLICIES:
        with netns("repair") as node:
            seconds = node.call(partial(asyncio.run, _repairs(folder / str(policies), policies)))
        what = f"from a flush until {policies:,} policies are back"
        shown = f"{ms(median(seconds))}, at most {ms(max(seconds))}"
        found.append(Row(what, shown, "", median(seconds) * 1000, unit=" ms"))
    return found


async def _repairs(folder: Path, policies: int) -> list[float]:
    seconds = []
    with TransactionSocket() as kernel:
        async with service.running(folder, _PODS, policies) as made:
            await made.admit_all(_PODS)
            for _ in range(_FLUSHES):
                # Another comparison may wait behind the first. If a flush meets it, the table
                # comes back in two steps, and the time would end at the one without the policies.
                for _ in range(2):
                    await made.stub.Verify(npc_pb2.VerifyRequest(), timeout=_PATIENCE_S)
                begun = time.perf_counter()
                kernel.commit([Messages(policy_table.TABLE).delete_table()])
                async with asyncio.timeout(_PATIENCE_S):
                    while not policy_table.identity(kernel):  # noqa: ASYNC110 - it asks the kernel
                        await asyncio.sleep(0.001)
                seconds.append(time.perf_counter() - begun)
    return seconds
