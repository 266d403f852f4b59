"""CHECK with fake services."""

from __future__ import annotations

from weave.router.v1.router_pb2 import CheckResponse
from weave_cni_shim.testing.calls import KEY, Response, add, run
from weave_cni_shim.testing.fixtures import node
from weave_cni_shim.testing.node import Node
from weave_ipam.testing.service import Held
from weave_model.errors import NotReady

__all__ = ["node"]


async def test_s35_check_succeeds_after_add(node: Node) -> None:
    result = await add(node)

    assert await run(node, "CHECK", prevResult=result) == Response(0, b"")


async def test_s32_check_fails_without_the_result_of_add(node: Node) -> None:
    await add(node)

    assert (await run(node, "CHECK")).code == 7


async def test_s33_check_lists_all_differences(node: Node) -> None:
    result = await add(node)
    node.router.ports[KEY].differences = [
        CheckResponse.Difference(kind="mtu", expected="1450", found="1500"),
        CheckResponse.Difference(kind="route", expected="x"),
    ]

    response = await run(node, "CHECK", prevResult=result)

    assert response.code == 102
    assert (
        response.body["details"] == "mtu: expected 1450, found 1500; route: expected x, found none"
    )


async def test_s33_check_fails_when_the_interface_is_unknown(node: Node) -> None:
    result = await add(node)
    node.router.ports.clear()

    response = await run(node, "CHECK", prevResult=result)

    assert response.body["details"] == "interface: weave/c1/eth0 is not attached"


async def test_s33_check_fails_when_a_service_is_down(node: Node) -> None:
    result = await add(node)
    node.stage.errors["ipam.lookup:before"] = NotReady("ipam does not answer")

    assert (await run(node, "CHECK", prevResult=result)).code == 11


async def test_s34_check_accepts_addresses_of_later_plugins(node: Node) -> None:
    result = await add(node)
    result["ips"].append({"address": "192.0.2.1/24"})

    assert (await run(node, "CHECK", prevResult=result)).status == 0


async def test_s38_check_finds_a_lost_address_record(node: Node) -> None:
    result = await add(node)
    node.ipam.held.clear()

    response = await run(node, "CHECK", prevResult=result)

    assert response.body["details"] == "no address is recorded"


async def test_s38_check_finds_another_recorded_address(node: Node) -> None:
    result = await add(node)
    node.ipam.held[KEY] = Held(("10.32.0.2/12",), node.ipam.held[KEY].generation)

    response = await run(node, "CHECK", prevResult=result)

    assert "10.32.0.2/32" in response.body["details"]


async def test_s37_check_changes_nothing(node: Node) -> None:
    result = await add(node)
    node.stage.calls.clear()

    await run(node, "CHECK", prevResult=result)

    assert node.stage.calls == ["ipam.lookup", "router.check"]


async def test_ipam_plugin_check_compares_only_the_address(node: Node) -> None:
    environ = {"WEAVE_ARGV0": "weave-ipam"}
    result = (await run(node, "ADD", environ)).body

    assert (await run(node, "CHECK", environ, prevResult=result)).status == 0
