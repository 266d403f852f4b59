"""The cluster from the services of a node, through their sockets."""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import AsyncIterator
from typing import Any

import pytest

from weave.gossip.v1 import gossip_pb2
from weave.npc.v1 import documents_pb2 as npc_documents_pb2
from weave.types.v1 import types_pb2
from weave_cli.web.access import Access
from weave_cli.web.documents import Follower
from weave_cli.web.model import Pod, Problem
from weave_cli.web.node_source import NodeSource
from weave_cli.web.recorder import Recorder
from weave_cli.web.workload_map import workload_map
from weave_client import AsyncNode
from weave_client.testing.answers import N1, N2
from weave_client.testing.node import FakeNode
from weave_runtime.problems.problem_list import read_log
from weave_runtime.testing.waiting import eventually


@pytest.fixture
async def source(node: FakeNode) -> AsyncIterator[NodeSource]:
    node.answers["gossip", "WatchDocuments"] = []
    access = Access(str(node.run_dir))
    async with access.fast() as fast:
        yield NodeSource(access, fast, Follower(fast))


async def test_last_answer_stays_while_a_service_is_down(
    node: FakeNode, source: NodeSource
) -> None:
    before = await source.cluster()
    await asyncio.to_thread(node.down, "gossip")
    after = await source.cluster()

    assert after.nodes == before.nodes
    assert [node.name for node in after.nodes] == ["n1", "n2", "n3"]
    new = set(after.problems) - set(before.problems)
    assert Problem("gossip", f"no answer within 1 s. {read_log('gossip')}") in new


async def test_npc_is_asked_only_if_the_node_enforces_policies(
    node: FakeNode, source: NodeSource
) -> None:
    await source.cluster()
    await source.cluster()

    assert "npc" not in {service for service, *_ in node.requests}


async def test_page_says_that_a_node_without_npc_records_no_connections(
    source: NodeSource,
) -> None:
    recorder = Recorder(source)
    recording = asyncio.create_task(recorder.run())

    await eventually(lambda: b"this node has no npc" in recorder.live.whole())

    recording.cancel()


async def test_pods_of_this_node_are_known_without_npc(source: NodeSource) -> None:
    cluster = await source.cluster()

    assert [node.pods for node in cluster.nodes] == [1, None, None]
    assert list(source.pods()) == [Pod("container c0ffeec0ffee", ("10.32.0.2",))]
    assert list(source.pods(N2)) == []


async def test_pods_of_other_nodes_come_from_the_mesh(node: FakeNode) -> None:
    pod = npc_documents_pb2.NodePods.Pod(
        namespace="shop", name="db", labels=["app", "db"], addresses=[bytes([10, 40, 0, 2])]
    )
    document = gossip_pb2.Document(
        topic="pods",
        writer=N2,
        payload=zlib.compress(npc_documents_pb2.NodePods(pods=[pod]).SerializeToString()),
    )

    def watch(request: gossip_pb2.WatchDocumentsRequest) -> list[Any]:
        message = gossip_pb2.WatchDocumentsResponse
        found = [message(document=document)] if request.topic == "pods" else []
        start, end = types_pb2.SnapshotStart(), types_pb2.Synced(resume_token=b"1")
        return [message(snapshot_start=start), *found, message(synced=end)]

    node.answers["gossip", "WatchDocuments"] = watch
    async with AsyncNode(node.run_dir) as fast:
        follower = Follower(fast)
        following = asyncio.create_task(follower.run())

        await eventually(lambda: follower.documents().pods == {N2: 1})

        assert follower.pods(N2) == (Pod("shop/db", ("10.40.0.2",), {"app": "db"}),)
        assert follower.pods(N1) == ()
        following.cancel()


async def test_why_gives_the_text_of_the_command(source: NodeSource) -> None:
    text = await source.why("shop/unknown", "shop/db", 80)

    assert "shop/unknown" in text


async def test_map_does_not_call_recording_off_while_npc_is_down(
    node: FakeNode, source: NodeSource
) -> None:
    node.answers["cni", "GetStatus"].enforces_policy = True
    await asyncio.to_thread(node.down, "npc")
    cluster = await source.cluster()

    drawing = await workload_map(source, cluster.nodes, 60, "")

    assert (drawing.off, "n1" in drawing.missing) == ("", True)
    assert drawing.remarks[0].startswith("no answer from n1: npc")


async def test_problems_of_the_router_are_on_the_page(source: NodeSource) -> None:
    expected = Problem(
        "router", "route 10.40.0.0/16 on br-x overlaps 10.32.0.0/12. Remove that route"
    )

    assert expected in (await source.cluster()).problems
