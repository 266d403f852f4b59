"""A router process keeps packets encrypted while it starts and after it was killed."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.debian_kernel.encrypted_nodes import SECRET, arrange, encrypt, mtu, set_mode
from tests.debian_kernel.pings import pinging
from tests.debian_kernel.test_encryption import made, nodes
from tests.debian_kernel.underlay import count
from tests.kernel.cluster import UNIVERSE4, UNIVERSE6, Cluster, Node
from tests.kernel.process.running import root, running
from tests.kernel.router_process import RouterProcess
from tests.kernel.stand_ins import Facts
from weave_router.core import naming
from weave_router.core.encryption import Mode, Offer
from weave_router.core.planner.inputs import Endpoint
from weave_router.node import codec

if TYPE_CHECKING:
    from weave.router.v1.router_pb2_grpc import RouterAsyncStub

# Fixtures.
__all__ = ["made", "nodes", "root"]

pytestmark = [pytest.mark.kernel_wireguard, pytest.mark.timeout(600)]


def facts_of(node: Node, other: Node, mode: Mode) -> Facts:
    """What gossip and ipam tell the router of a node."""
    offer = Offer(mode, arrange(other).key, secret_ids=(SECRET.id,))
    endpoint = Endpoint(other.inputs.overlay or (), mtu(other), offer=offer)
    document = codec.write_endpoint(endpoint, naming.tunnel_mac(other.name))
    return Facts(
        name=node.name,
        peers=[node.peer, other.peer],
        has_secret=True,
        rings=list((node.inputs.rings or {}).values()),
        overlay=list(node.inputs.overlay or ()),
        documents={("endpoints", str(other.name)): document.SerializeToString()},
        sees_peers=True,
    )


async def encrypted(router: RouterProcess, stub: RouterAsyncStub) -> None:
    """Waits until a peer has answered the router through WireGuard."""
    while not (await router.ready(stub)).paths[0].encrypted:  # noqa: ASYNC110 - it is another process
        await asyncio.sleep(0.5)


@pytest.mark.parametrize("mode", [Mode.PERMISSIVE, Mode.ON])
async def test_packets_stay_encrypted_when_the_router_is_killed(
    nodes: Cluster, root: Path, mode: Mode
) -> None:
    a, b = nodes.nodes
    for node, other in ((a, b), (b, a)):
        set_mode(node, mode)
        encrypt(node, other)
    # Here no router has waited for the session before it encrypted: the first packets may be lost.
    assert any(a.pods[0].ping(b.pods[0].ip, options=["-W", "5"]) for _ in range(20))
    before = count(nodes.switch, "clear")
    options = [f"--ipalloc-range={UNIVERSE4},{UNIVERSE6}", f"--encryption={mode}"]

    with pinging(a.pods[0], b.pods[0]) as stop:
        async with running(a.netns, root, facts_of(a, b, mode), *options) as (router, stub):
            await encrypted(router, stub)
            router.kill()
            router.start()
            await encrypted(router, stub)
        pings = stop()

    assert (pings.lost, pings.sent > 0) == (0, True), pings
    assert count(nodes.switch, "clear") == before
