"""Follows the connections of the pods of all nodes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Collection
from dataclasses import replace

from weave_cli.web.access import Access
from weave_client import Flow, Flows, ServiceError

# Between two looks at the list of nodes, and before another attempt at one of them.
_PAUSE_S = 5.0


async def cluster_flows(
    access: Access, hosts: Callable[[], Collection[str]]
) -> AsyncGenerator[Flows]:
    """`hosts` gives the current addresses of the nodes. A node that does not answer is missing."""
    found: asyncio.Queue[Flows] = asyncio.Queue(maxsize=1)
    running: dict[str, asyncio.Task[None]] = {}
    try:
        while True:
            wanted = set(hosts())
            for host in running.keys() - wanted:
                running.pop(host).cancel()
            for host in wanted - running.keys():
                running[host] = asyncio.create_task(_follow(access.to(host), found))
            try:
                async with asyncio.timeout(_PAUSE_S):
                    flows = await found.get()
            except TimeoutError:
                continue
            yield flows
    finally:
        for task in running.values():
            task.cancel()


async def _follow(access: Access, found: asyncio.Queue[Flows]) -> None:
    while True:
        try:
            async with access.fast() as node:
                async for flows in node.watch_flows():
                    once = tuple(each for each in flows.flows if not _is_seen_elsewhere(each))
                    await found.put(replace(flows, flows=once))
        except ServiceError:
            # npc restarts, or has too many followers. The other nodes continue.
            pass
        await asyncio.sleep(_PAUSE_S)


def _is_seen_elsewhere(flow: Flow) -> bool:
    """The node of the source also reports a connection between pods of two nodes."""
    return flow.direction == "ingress" and "/" in flow.source.name
