"""When the pods of a node are published in the mesh."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace
from hashlib import sha224
from unittest.mock import AsyncMock

import pytest

from services.npc.tests.directories import NODE, Scene, document
from weave.gossip.v1 import gossip_pb2
from weave_model.attachment import AttachmentKey
from weave_model.errors import NotReady
from weave_model.prefix import Prefix
from weave_npc.core.pods.documents import Head
from weave_npc.pods import pod_documents
from weave_npc.pods.publisher import GATHER_S, PAUSE_S, Publisher
from weave_policy.facts import Pod, PodKey
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.tasks.retried import failures
from weave_runtime.testing.waiting import eventually, in_virtual_time

WEB, DB = (
    Pod(PodKey("shop", name), {"app": name}, (Prefix.parse(address),), node=NODE)
    for name, address in (("web", "10.32.0.2"), ("db", "10.32.0.3"))
)


class Gossip:
    """Keeps the published documents."""

    def __init__(self) -> None:
        self.payloads: list[bytes] = []

    async def Publish(self, request: gossip_pb2.PublishRequest, timeout: float) -> None:  # noqa: N802
        self.payloads.append(request.payload)


def start(scene, pod):
    scene.api(pod)
    scene.add(AttachmentKey("weave", pod.key.name, "eth0"), pod, *pod.addresses)


@contextlib.asynccontextmanager
async def publishing(gossip, **options):
    scene = Scene().start()
    publisher = Publisher(gossip, scene.directory, **options)
    task = asyncio.create_task(publisher.run(tuple))
    await asyncio.sleep(2 * PAUSE_S)
    yield scene, publisher
    await cancel_until_done(task)


@in_virtual_time
async def test_new_pods_are_published_together_after_their_adds() -> None:
    async with publishing(gossip := Gossip()) as (scene, publisher):
        start(scene, WEB)
        publisher.request()
        await asyncio.sleep(GATHER_S / 2)
        assert len(gossip.payloads) == 1
        start(scene, DB)
        publisher.request()
        await asyncio.sleep(GATHER_S)

    assert gossip.payloads[1:] == [document(NODE, DB, WEB, version=scene.directory.own.version)]


@in_virtual_time
async def test_del_right_after_the_add_costs_one_document():
    async with publishing(gossip := Gossip()) as (scene, publisher):
        start(scene, WEB)
        scene.directory.delete(AttachmentKey("weave", "web", "eth0"))
        for is_deleted in (False, True):
            scene.api(WEB, is_deleted=is_deleted)
            publisher.request()
            await asyncio.sleep(2 * PAUSE_S)

    [payload] = gossip.payloads[1:]
    assert pod_documents.Reader().head(payload).retired == {("shop", "web", ""): WEB.addresses}


@in_virtual_time
async def test_publisher_fails_while_gossip_refuses_for_long():
    async with publishing(gossip := Gossip()) as (_, publisher):
        gossip.Publish = AsyncMock(side_effect=NotReady("down"))
        publisher.say_outdated(True)
        await asyncio.sleep(5)
        assert not publisher.is_failing
        await asyncio.sleep(10)
        assert publisher.is_failing

        del gossip.Publish
        await eventually(lambda: not publisher.is_failing)

    assert pod_documents.Reader().head(gossip.payloads[-1]).is_outdated


def large_pod() -> Pod:
    return replace(DB, labels={str(n): sha224(b"%d" % n).hexdigest() for n in range(3000)})


@pytest.mark.usefixtures("no_patience")
@in_virtual_time
async def test_pod_that_other_nodes_cannot_know_is_a_failure_until_it_is_gone() -> None:
    async with publishing(Gossip(), is_only_source=True) as (scene, publisher):
        start(scene, large_pod())
        publisher.request()
        await eventually(lambda: "shop/db" in str(failures()))

        scene.api(large_pod(), is_deleted=True)
        publisher.request()

        await eventually(lambda: not failures())


@pytest.mark.xfail(strict=True, reason="the pods of a node must fit into one document")
def test_no_pod_is_left_out_of_the_mesh() -> None:
    _, left_out = pod_documents.write(Head(NODE), (WEB, large_pod()))

    assert [pod.key for pod in left_out] == []
