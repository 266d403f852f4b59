"""The page on another machine, through the service for remote clients."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, nullcontext
from pathlib import Path

import pytest

from services.remote.tests.place import Place
from weave.diagnosis.v1.diagnosis_pb2 import WhyResponse
from weave.npc.v1 import npc_pb2
from weave_cli.web.access import Access, Pace
from weave_cli.web.cluster_flows import cluster_flows
from weave_cli.web.documents import Follower
from weave_cli.web.node_source import NodeSource
from weave_client.testing.answers import flow
from weave_client.testing.node import FakeNode
from weave_runtime.testing.waiting import in_virtual_time


@pytest.fixture
async def access(node: FakeNode, tmp_path: Path) -> AsyncIterator[Access]:
    """With a certificate that only reads."""
    place = Place(node, tmp_path)
    async with place.serving():
        place.certificates("page")
        yield Access.remote(place.address, str(tmp_path / "page"))


def ingress(source: str) -> npc_pb2.Flow:
    found = flow(npc_pb2.FLOW_STATE_NEW)
    found.direction, found.source.name = "ingress", source
    return found


async def test_page_sees_the_cluster_through_a_remote_node(access: Access) -> None:
    async with access.fast() as fast:
        cluster = await NodeSource(access, fast, Follower(fast)).cluster()

    assert [node.name for node in cluster.nodes] == ["n1", "n2", "n3"]
    assert cluster.rings


@pytest.mark.slow
async def test_node_that_does_not_answer_gives_the_same_problems_again(access: Access) -> None:
    async with access.to("127.0.0.2").fast() as fast:
        source = NodeSource(access.to("127.0.0.2"), fast, Follower(fast))
        first, second = await source.cluster(), await source.cluster()

    assert first.problems == second.problems
    assert ["no answer from 127.0.0.2:" in each.text for each in first.problems] == [True]


@pytest.mark.parametrize("faulty", ["127.0.0.1", "127.0.0.2"])
async def test_examine_shows_the_fault_that_the_node_of_either_end_finds(
    access: Access, monkeypatch: pytest.MonkeyPatch, faulty: str
) -> None:
    def diagnose(address: str, _: object) -> WhyResponse:
        if address.startswith(faulty):
            return WhyResponse(verdict=WhyResponse.VERDICT_FAILS, conclusion=["It fails."])
        return WhyResponse(verdict=WhyResponse.VERDICT_NO_FAULT_FOUND)

    hosts = {"shop/web": "127.0.0.1", "shop/db": "127.0.0.2"}
    monkeypatch.setattr(NodeSource, "_near", lambda _, pod: access.to(hosts[pod]))
    monkeypatch.setattr(Access, "node", lambda own: nullcontext(own.address))
    monkeypatch.setattr("weave_cli.web.node_source.diagnose", diagnose)

    async with access.fast() as fast:
        text = await NodeSource(access, fast, Follower(fast)).why("shop/web", "shop/db", 80)

    assert "It fails." in text


async def test_connection_between_two_nodes_is_counted_once(node: FakeNode, access: Access) -> None:
    flows = [flow(npc_pb2.FLOW_STATE_NEW), ingress("shop/web"), ingress("")]
    node.answers["npc", "WatchFlows"] = [npc_pb2.WatchFlowsResponse(flows=flows)]

    async with aclosing(cluster_flows(access, lambda: ["127.0.0.1"])) as followed:
        found = await anext(followed)

    assert [(each.direction, each.source.name) for each in found.flows] == [
        ("egress", "shop/web"),
        ("ingress", ""),
    ]


@in_virtual_time
async def test_questions_are_spread_over_time() -> None:
    loop, pace = asyncio.get_running_loop(), Pace(per_second=10)
    begin = loop.time()
    await asyncio.gather(*(pace.turn() for _ in range(31)))

    assert loop.time() - begin == pytest.approx(3)
