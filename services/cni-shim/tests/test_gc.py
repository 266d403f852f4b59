"""GC with fake services."""

from __future__ import annotations

import asyncio
from typing import Any

from weave_cni_shim.testing.calls import KEY, Response, add, run
from weave_cni_shim.testing.fixtures import node
from weave_cni_shim.testing.node import Node
from weave_model.attachment import AttachmentKey, ContainerId, Workload
from weave_model.errors import NotReady

__all__ = ["node"]


def attachments(*containers: str) -> dict[str, Any]:
    entries = [{"containerID": name, "ifname": "eth0"} for name in containers]
    return {"cni.dev/valid-attachments": entries}


async def test_s44_gc_removes_attachments_that_are_not_listed(node: Node) -> None:
    for name in ("c1", "c2", "c3"):
        await add(node, name)

    assert await run(node, "GC", **attachments("c2")) == Response(0, b"")

    assert [key.container_id for key in node.ipam.held] == ["c2"]
    assert [key.container_id for key in node.router.ports] == ["c2"]


async def test_s44_gc_keeps_other_networks(node: Node) -> None:
    await add(node, name="other")

    await run(node, "GC", **attachments())

    assert len(node.ipam.held) == 1


async def test_s44_gc_removes_single_addresses_and_interfaces(node: Node) -> None:
    await add(node, "c1")
    await add(node, "c2")
    node.router.ports.pop(KEY)
    node.ipam.held.pop(AttachmentKey("weave", ContainerId("c2"), "eth0"))

    await run(node, "GC", **attachments())

    assert node.is_empty


async def test_s45_gc_removes_nothing_without_a_list(node: Node) -> None:
    await add(node)

    assert (await run(node, "GC")).code == 7
    assert not node.is_empty


async def test_s45_gc_keeps_only_the_node_address_for_an_empty_list(node: Node) -> None:
    own = AttachmentKey("weave", ContainerId("weave:expose"), "weave")
    await node.ipam_client.allocate(own, Workload(), (), (), 1.0)
    await add(node)

    await run(node, "GC", **attachments())

    assert list(node.ipam.held) == [own]


async def test_s45_gc_of_a_node_without_pods_removes_all(node: Node) -> None:
    """CRI-O sends null after a boot, when the attachments of earlier pods are still there."""
    await add(node)

    response = await run(node, "GC", **{"cni.dev/valid-attachments": None})

    assert response == Response(0, b"")
    assert node.is_empty


async def test_s46_gc_continues_after_an_error_and_reports_all(node: Node) -> None:
    for name in ("c1", "c2"):
        await add(node, name)
    node.stage.errors["ipam.release:before"] = NotReady("ipam does not answer")

    response = await run(node, "GC", **attachments())

    assert response.code == 103
    assert "weave/c1/eth0: address: ipam does not answer" in response.body["details"]
    assert "weave/c2/eth0: address: ipam does not answer" in response.body["details"]


async def test_s47_gc_keeps_an_attachment_whose_add_ends_during_the_gc(node: Node) -> None:
    await add(node, "c0")
    arrived = node.stage.hold("router.activate:before")
    adding = asyncio.create_task(run(node, "ADD"))
    await arrived.wait()
    removing = node.stage.hold("router.detach:before")
    collecting = asyncio.create_task(run(node, "GC", **attachments()))
    await removing.wait()

    node.stage.release("router.activate:before")
    assert (await adding).status == 0
    node.stage.release("router.detach:before")

    assert await collecting == Response(0, b"")
    assert list(node.ipam.held) == list(node.router.ports) == [KEY]


async def test_s47_gc_keeps_an_attachment_with_a_running_add(node: Node) -> None:
    arrived = node.stage.hold("router.activate:before")
    adding = asyncio.create_task(run(node, "ADD"))
    await arrived.wait()

    await run(node, "GC", **attachments())

    node.stage.release("router.activate:before")
    assert (await adding).status == 0
    assert node.router.ports[KEY].is_open
