"""An ipam that has lost its state learns its rings one after the other."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from services.router.tests.worlds import SELF, V4, V6
from weave.ipam.v1.ipam_pb2_grpc import IpamStub
from weave_ipam.testing.service import FakeIpam
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core.settings import Settings
from weave_router.node.inputs import follow_ring
from weave_router.node.node import Node
from weave_runtime.rpc.client import connect


@pytest.mark.parametrize("ranges", [(V4, V6), (V4,)])
async def test_missing_ring_stays_while_the_options_have_its_family(
    tmp_path: Path, ranges: tuple[Prefix, ...]
) -> None:
    learnt = asyncio.Event()
    node = Node(Settings(ipalloc_range=ranges), on_peers=learnt.set)
    node.mesh.learn_rings({u.family: RingView(u, (OwnedBlock(u, SELF),)) for u in (V4, V6)})
    server = FakeIpam(RingView(V4, ())).server(tmp_path / "s")

    async with server, connect(tmp_path / "s") as channel, asyncio.TaskGroup() as tasks:
        following = tasks.create_task(follow_ring(node, IpamStub(channel)))
        async with asyncio.timeout(10):
            await learnt.wait()
        following.cancel()

    assert node.universes == ranges
    assert node.mesh.rings[Family.IPV4].blocks == ()
