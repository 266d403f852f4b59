"""Dead attachments are removed without a request. All others stay."""

from __future__ import annotations

import asyncio
import contextlib
from datetime import timedelta
from pathlib import Path

import pytest

from weave_cni_shim.addresses.source import OwnAddresses
from weave_cni_shim.attach.attacher import AttachRequest
from weave_cni_shim.core.call import removal
from weave_cni_shim.testing.node import Node
from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.errors import NotReady
from weave_runtime.testing.waiting import eventually


def key(name: str, network: str = "weave") -> AttachmentKey:
    return AttachmentKey(network, ContainerId(name), "eth0")


@pytest.fixture
def node(tmp_path: Path) -> Node:
    return Node(tmp_path)


async def attach(node: Node, wanted: AttachmentKey) -> None:
    own = OwnAddresses(node.ipam_client)
    await node.attacher.attach(AttachRequest(wanted, "/n", removal(wanted, "/n"), own))


def kill(node: Node, dead: AttachmentKey) -> None:
    node.router.ports[dead].sandbox_exists = False


async def test_collector_removes_dead_attachments_of_all_networks(node: Node) -> None:
    for name in (key("c1"), key("c2"), key("c1", "other")):
        await attach(node, name)
    kill(node, key("c1"))
    kill(node, key("c1", "other"))

    for _ in range(2):
        assert await node.collector.collect_dead() == []

    assert list(node.router.ports) == [key("c2")]
    assert list(node.ipam.held) == [key("c2")]


async def test_collector_checks_twice_before_it_removes(node: Node) -> None:
    """The runtime may be creating the namespace again."""
    await attach(node, key("c1"))
    kill(node, key("c1"))
    await node.collector.collect_dead()
    node.router.ports[key("c1")].sandbox_exists = True
    await node.collector.collect_dead()
    kill(node, key("c1"))

    await node.collector.collect_dead()

    assert key("c1") in node.ipam.held


async def test_collector_keeps_an_attachment_that_is_made_again(node: Node) -> None:
    for name in ("c1", "c2"):
        await attach(node, key(name))
        kill(node, key(name))
    await node.collector.collect_dead()
    arrived = node.stage.hold("ipam.release:before")
    collecting = asyncio.create_task(node.collector.collect_dead())
    await arrived.wait()

    await attach(node, key("c2"))
    node.stage.release("ipam.release:before")

    assert await collecting == []
    assert list(node.router.ports) == list(node.ipam.held) == [key("c2")]


async def test_collector_ignores_attachments_with_a_running_detach(node: Node) -> None:
    await attach(node, key("c1"))
    kill(node, key("c1"))
    await node.collector.collect_dead()
    arrived = node.stage.hold("router.detach:before")
    deleting = asyncio.create_task(
        node.attacher.detach(key("c1"), "", OwnAddresses(node.ipam_client))
    )
    await arrived.wait()
    node.stage.calls.clear()

    await node.collector.collect_dead()

    assert node.stage.calls == ["router.attachments"]
    node.stage.release("router.detach:before")
    await deleting


async def test_collector_logs_a_failure_and_tries_again(node: Node) -> None:
    for name in ("c1", "c2"):
        await attach(node, key(name))
        kill(node, key(name))
    node.stage.errors["ipam.release:before"] = NotReady("ipam does not answer")
    await node.collector.collect_dead()

    failures = await node.collector.collect_dead()

    assert failures == [
        "weave/c1/eth0: address: ipam does not answer",
        "weave/c2/eth0: address: ipam does not answer",
    ]


async def test_collector_continues_when_the_router_is_down(node: Node) -> None:
    await attach(node, key("c1"))
    kill(node, key("c1"))
    node.stage.errors["router.attachments:before"] = NotReady("router does not answer")
    collecting = asyncio.create_task(node.collector.run(timedelta(milliseconds=1)))

    await eventually(lambda: node.stage.calls.count("router.attachments") > 2)
    node.stage.errors.clear()
    await eventually(lambda: not node.ipam.held)

    collecting.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await collecting
