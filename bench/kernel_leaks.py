"""Unencrypted packets with the kernel's WireGuard: `make bench-encryption ROWS=kernel-leaks`.

All services together are too slow in the virtual machine. So only one node has a router process.
"""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

from bench.figures import Row
from bench.stream import counters
from tests.debian_kernel.encrypted_nodes import encrypt, set_mode
from tests.debian_kernel.pings import pinging, reaches
from tests.debian_kernel.test_encrypting_router import encrypted, facts_of
from tests.debian_kernel.underlay import count, counted
from tests.kernel.cluster import UNIVERSE4, UNIVERSE6, Cluster
from tests.kernel.process.running import running
from weave_router.core import naming
from weave_router.core.encryption import Mode

_HOLD_S = 3


def leaks(nodes: Cluster) -> list[Row]:
    """The nodes must know each other's key, and still send unencrypted packets."""
    a, b = nodes.nodes
    with (
        counted(nodes.switch),
        tempfile.TemporaryDirectory() as root,
        pinging(a.pods[0], b.pods[0]),
    ):
        assert reaches(a.pods[0], b.pods[0].ip)
        control, *rows = asyncio.run(_faults(nodes, Path(root)))
    return [*rows, replace(control, floor=1, is_at_least=True)]


async def _faults(nodes: Cluster, root: Path) -> list[Row]:
    a, b = nodes.nodes
    rows: list[Row] = []
    async with _captured(nodes, rows, "before encryption (control)"):
        pass
    for node, other in ((a, b), (b, a)):
        encrypt(node, other)
    for node in (a, b):
        set_mode(node, Mode.ON)
    async with _captured(nodes, rows, "after the change to `on`"):
        pass
    options = [f"--ipalloc-range={UNIVERSE4},{UNIVERSE6}", "--encryption=on"]
    async with contextlib.AsyncExitStack() as stack:
        async with _captured(nodes, rows, "while a router starts"):
            process = running(a.netns, root, facts_of(a, b, Mode.ON), *options)
            router, stub = await stack.enter_async_context(process)
            await encrypted(router, stub)
        async with _captured(nodes, rows, "during kill -9 and start of the router"):
            router.kill()
            router.start()
            await encrypted(router, stub)
        async with _captured(nodes, rows, "after `ip link del weave-wg`"):
            a.netns.run("ip", "link", "del", naming.wireguard(0))
    return rows


@contextlib.asynccontextmanager
async def _captured(nodes: Cluster, rows: list[Row], when: str) -> AsyncIterator[None]:
    """Adds a row for the time of the block, and a while after it."""
    pod = nodes.nodes[0].pods[0].netns.command()
    clear, echoes = count(nodes.switch, "clear"), counters(pod, "Icmp")["OutEchos"]
    yield
    await asyncio.sleep(_HOLD_S)
    clear, echoes = count(nodes.switch, "clear") - clear, counters(pod, "Icmp")["OutEchos"] - echoes
    rows.append(Row(f"unencrypted packets {when}", f"{clear} for {echoes} echoes", "", clear, 0))
