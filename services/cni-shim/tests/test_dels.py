"""DEL with fake services: it succeeds in any state, or is stored for later."""

from __future__ import annotations

import asyncio

import pytest

from weave_cni_shim.testing.calls import KEY, Response, add, request, run
from weave_cni_shim.testing.fixtures import node
from weave_cni_shim.testing.node import Node
from weave_model.errors import NotReady
from weave_runtime.testing.waiting import eventually

__all__ = ["node"]


async def test_s26_del_succeeds_without_an_attachment(node: Node) -> None:
    assert await run(node, "DEL", {"CNI_NETNS": ""}) == Response(0, b"")


async def test_s27_del_succeeds_when_repeated(node: Node) -> None:
    await add(node)

    assert [(await run(node, "DEL")).status for _ in range(3)] == [0, 0, 0]
    assert node.is_empty


async def test_s29_del_releases_the_address_without_the_namespace(node: Node) -> None:
    await add(node)

    await run(node, "DEL", {"CNI_NETNS": "/run/netns/gone"})

    assert node.ipam.held == {}


async def test_s30_del_does_not_depend_on_the_present_configuration(node: Node) -> None:
    await add(node)

    assert (await run(node, "DEL", ipMasq=True, mtu="x", ipam={"type": 7})).status == 0
    assert node.is_empty


async def test_del_is_stored_when_it_must_wait(node: Node) -> None:
    await add(node)
    node.stage.errors["router.detach:before"] = NotReady("router does not answer")

    assert await run(node, "DEL") == Response(0, b"")

    assert len(node.spool) == 1
    node.stage.errors.clear()
    await node.spool.settled(KEY)
    assert node.is_empty


async def test_del_fails_when_it_can_neither_run_nor_be_stored(node: Node) -> None:
    node.stage.errors["router.detach:before"] = NotReady("router does not answer")
    (node.folder / "spool").write_text("in the way")

    response = await run(node, "DEL")

    assert response.code == 11
    assert response.body["details"] == "and the DEL cannot be stored: File exists"


async def test_s51_ipam_plugin_del_releases_only_the_address(node: Node) -> None:
    environ = {"WEAVE_ARGV0": "weave-ipam"}
    await run(node, "ADD", environ)

    await run(node, "DEL", environ)

    assert node.stage.calls == ["ipam.lookup", "ipam.allocate", "ipam.release"]
    assert node.is_empty


@pytest.mark.parametrize("was_held", [False, True])
async def test_lend_releases_a_new_address_when_its_caller_leaves(
    node: Node, *, was_held: bool
) -> None:
    environ = {"WEAVE_ARGV0": "weave-ipam"}
    if was_held:
        await run(node, "ADD", environ)
    arrived = node.stage.hold("ipam.allocate:after")
    asked = asyncio.create_task(run(node, "ADD", environ))
    await arrived.wait()

    asked.cancel()
    await asyncio.wait({asked})

    assert asked.cancelled()
    assert list(node.ipam.held) == ([KEY] if was_held else [])


async def test_ipam_plugin_del_stops_a_running_add(node: Node) -> None:
    """S28: a runtime stops the plugin that asked, but not weave-ipam, and then sends a DEL."""
    environ = {"WEAVE_ARGV0": "weave-ipam"}
    arrived = node.stage.hold("ipam.allocate:before")
    adding = asyncio.create_task(run(node, "ADD", environ))
    await arrived.wait()

    assert await run(node, "DEL", environ) == Response(0, b"")
    node.stage.release("ipam.allocate:before")

    assert (await adding).code == 11
    assert node.is_empty


async def test_ipam_plugin_add_keeps_its_address_when_an_earlier_one_is_cancelled(
    node: Node,
) -> None:
    environ = {"WEAVE_ARGV0": "weave-ipam"}
    await node.spool.settled(KEY)
    undoing = node.stage.hold("ipam.release:before")
    arrived = node.stage.hold("ipam.allocate:after")
    first = asyncio.create_task(run(node, "ADD", environ))
    await arrived.wait()
    first.cancel()
    await undoing.wait()
    node.stage.release("ipam.allocate:after")

    second = asyncio.create_task(run(node, "ADD", environ))
    for _ in range(20):
        await asyncio.sleep(0)
    node.stage.release("ipam.release:before")

    assert (await second).status == 0
    assert KEY in node.ipam.held


@pytest.mark.parametrize("adds", [1, 2])
async def test_lost_answer_releases_only_a_new_address(node: Node, adds: int) -> None:
    """The caller of the first ADD still uses the address."""
    environ = {"WEAVE_ARGV0": "weave-ipam"}
    for _ in range(adds):
        await run(node, "ADD", environ)

    await node.verbs.undo_undelivered(request("ADD", environ, {}))

    assert len(node.ipam.held) == adds - 1
    await run(node, "DEL", environ)
    assert node.is_empty


async def test_lost_answer_does_not_release_the_address_of_a_running_second_add(node: Node) -> None:
    environ = {"WEAVE_ARGV0": "weave-ipam"}
    await run(node, "ADD", environ)
    arrived = node.stage.hold("ipam.lookup:before")
    second = asyncio.create_task(run(node, "ADD", environ))
    await arrived.wait()

    undo = asyncio.create_task(node.verbs.undo_undelivered(request("ADD", environ, {})))
    await asyncio.sleep(0)
    node.stage.release("ipam.lookup:before")
    await asyncio.gather(second, undo)

    assert KEY in node.ipam.held


async def test_lend_stores_a_release_that_must_wait(node: Node) -> None:
    node.stage.errors["ipam.allocate:after"] = NotReady("ipam does not answer")
    node.stage.errors["ipam.release:before"] = NotReady("ipam does not answer")

    assert (await run(node, "ADD", {"WEAVE_ARGV0": "weave-ipam"})).code == 11
    assert (len(node.ipam.held), len(node.spool)) == (1, 1)

    node.stage.errors.clear()
    await eventually(lambda: len(node.spool) == 0)
    assert node.is_empty
