"""When the pods of a node are published in the mesh."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from hashlib import sha224
from typing import Any

import pytest

from weave.gossip.v1 import gossip_pb2
from weave_model.prefix import Prefix
from weave_npc.core.facts import Pod, PodKey
from weave_npc.pods import pod_documents
from weave_npc.pods.publisher import GATHER_S, PAUSE_S, Publisher
from weave_runtime.cancelling import cancel_until_done
from weave_runtime.retried import failures
from weave_runtime.testing.waiting import eventually, in_virtual_time

WEB, DB = (
    Pod(PodKey("shop", name), {"app": name}, (Prefix.parse(address),))
    for name, address in (("web", "10.32.0.2"), ("db", "10.32.0.3"))
)


class Gossip:
    """Keeps the published documents."""

    def __init__(self) -> None:
        self.payloads: list[bytes] = []

    async def Publish(self, request: gossip_pb2.PublishRequest, timeout: float) -> None:  # noqa: N802
        self.payloads.append(request.payload)


@in_virtual_time
async def test_new_pods_are_published_together_after_their_adds() -> None:
    gossip: Any = Gossip()
    pods: list[Pod] = []
    publisher = Publisher(gossip, "n1", lambda: tuple(pods))
    publishing = asyncio.create_task(publisher.run())
    await asyncio.sleep(2 * PAUSE_S)

    pods.append(WEB)
    publisher.request()
    await asyncio.sleep(GATHER_S / 2)
    assert len(gossip.payloads) == 1
    pods.append(DB)
    publisher.request()
    await asyncio.sleep(GATHER_S)

    assert gossip.payloads[1:] == [pod_documents.write("n1", (WEB, DB))[0]]
    await cancel_until_done(publishing)


@in_virtual_time
async def test_del_right_after_the_add_costs_one_document():
    gossip, retired = Gossip(), []
    publisher = Publisher(gossip, "n1", tuple, retired=lambda: tuple(retired))
    publishing = asyncio.create_task(publisher.run())
    await asyncio.sleep(2 * PAUSE_S)

    for change in (retired.append, retired.remove):
        change(WEB)
        publisher.request()
        await asyncio.sleep(2 * PAUSE_S)

    [payload] = gossip.payloads[1:]
    assert pod_documents.read_news(None, payload).retired == {(WEB.key, ""): WEB.addresses}
    await cancel_until_done(publishing)


def large_pod() -> Pod:
    return replace(DB, labels={str(n): sha224(b"%d" % n).hexdigest() for n in range(3000)})


@pytest.mark.usefixtures("no_patience")
@in_virtual_time
async def test_pod_that_other_nodes_cannot_know_is_a_failure_until_it_is_gone() -> None:
    gossip: Any = Gossip()
    pods = [WEB, large_pod()]
    publisher = Publisher(gossip, "n1", lambda: tuple(pods), is_only_source=True)
    publishing = asyncio.create_task(publisher.run())
    await eventually(lambda: "shop/db" in str(failures()))

    pods.pop()
    publisher.request()

    await eventually(lambda: not failures())
    await cancel_until_done(publishing)


@pytest.mark.xfail(strict=True, reason="the pods of a node must fit into one document")
def test_no_pod_is_left_out_of_the_mesh() -> None:
    _, left_out = pod_documents.write("n1", (WEB, large_pod()))

    assert [pod.key for pod in left_out] == []
