"""ADD, STATUS and VERSION with fake services. tests/contract/cni tests the real ones."""

from __future__ import annotations

import json
import os
from typing import Any

import pytest

from weave.router.v1.router_pb2 import Attachment
from weave.types.v1.types_pb2 import Route, Workload
from weave_cni_shim.core.frame import ANSWER_LIMIT, Request
from weave_cni_shim.testing.calls import KEY, Response, add, run
from weave_cni_shim.testing.fixtures import node
from weave_cni_shim.testing.node import Node
from weave_model.errors import Absent, Exhausted, NotReady
from weave_router.testing.service import FakePort

__all__ = ["node"]


async def test_add_passes_on_the_requested_values(node: Node) -> None:
    await run(
        node,
        "ADD",
        {"CNI_ARGS": "K8S_POD_NAMESPACE=shop;K8S_POD_NAME=cart-0;K8S_POD_UID=u1"},
        mtu=1400,
        ipam={"routes": [{"dst": "192.0.2.0/24"}]},
        runtimeConfig={"ips": ["10.32.0.9"], "mac": "02:00:00:00:00:01"},
    )

    port = node.router.ports[KEY].attachment
    assert port.workload == Workload(namespace="shop", name="cart-0", uid="u1")
    assert port.addresses == ["10.32.0.9/32"]
    assert list(port.routes) == [Route(destination="192.0.2.0/24")]
    assert (port.mtu, port.mac) == (1400, "02:00:00:00:00:01")


async def test_s10_add_rejects_the_namespace_of_the_node(node: Node) -> None:
    response = await run(node, "ADD", {"CNI_NETNS": f"/proc/{os.getpid()}/ns/net"})

    assert response.code == 8
    assert node.is_empty


async def test_s10_add_accepts_it_with_the_override(node: Node) -> None:
    environ = {"CNI_NETNS": f"/proc/{os.getpid()}/ns/net", "CNI_NETNS_OVERRIDE": "1"}

    assert (await run(node, "ADD", environ)).status == 0


async def test_s10_error_names_a_missing_namespace(node: Node) -> None:
    node.stage.errors["router.prepare:before"] = Absent("no namespace /run/netns/none")

    response = await run(node, "ADD")

    assert response.code == 8
    assert response.body["msg"] == "interface: no namespace /run/netns/none"


async def test_s18_second_add_of_an_interface_fails(node: Node) -> None:
    await add(node)

    assert (await run(node, "ADD")).code == 100
    assert node.router.ports[KEY].is_open


async def test_s21_add_keeps_the_result_of_the_previous_plugin(node: Node) -> None:
    result = await add(node, prevResult={"interfaces": [{"name": "lo"}], "future": 1})

    assert result["future"] == 1
    assert result["interfaces"][0] == {"name": "lo"}


async def test_add_rejects_an_invalid_previous_result_first(
    node: Node,
) -> None:
    assert (await run(node, "ADD", prevResult={"ips": 7})).code == 6
    assert node.stage.calls == []


@pytest.mark.parametrize(
    ("error", "code"), [(NotReady("no ring yet"), 11), (Exhausted("universe is full"), 11)]
)
async def test_s24_temporary_failures_have_code_11(node: Node, error: Any, code: int) -> None:
    node.stage.errors["ipam.allocate:before"] = error

    response = await run(node, "ADD")

    assert response.code == code
    assert response.body["msg"] == f"address: {error}"


async def test_add_is_undone_when_its_result_is_too_long(node: Node) -> None:
    response = await run(node, "ADD", prevResult={"future": "ü" * (ANSWER_LIMIT // 6)})

    assert response.code == 7
    assert node.is_empty


async def test_unexpected_error_is_internal_and_leaves_nothing(
    node: Node, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def broken(*_: object) -> None:
        raise RuntimeError("bug")

    monkeypatch.setattr(node.npc_client, "admit", broken)

    response = await run(node, "ADD")

    assert response.code == 999
    assert response.body["msg"] == "RuntimeError: bug"
    assert "Traceback" in caplog.text
    assert node.is_empty


async def test_s39_status_succeeds_when_an_add_would(node: Node) -> None:
    await node.become_ready()

    assert await run(node, "STATUS") == Response(0, b"")


async def test_s40_status_has_the_reason_when_an_add_would_fail(node: Node) -> None:
    node.ipam.not_ready = "universe is full"
    node.stage.errors["router.why_not_ready:before"] = NotReady("router does not answer")

    response = await run(node, "STATUS")

    assert response.code == 50
    assert response.body["details"] == "ipam: universe is full; router does not answer"


async def test_s39_status_has_another_code_when_running_pods_may_be_cut_off(node: Node) -> None:
    node.router.not_ready = "the data plane is being set up"
    unused = await run(node, "STATUS")

    node.router.ports[KEY] = FakePort(Attachment())
    used = await run(node, "STATUS")

    assert (unused.code, used.code) == (50, 51)


async def test_s41_other_commands_work_when_status_fails(node: Node) -> None:
    node.ipam.not_ready = "universe is full"

    assert (await run(node, "DEL")).status == 0


async def test_s13_version_returns_the_version_of_the_request(node: Node) -> None:
    answer = await node.verbs.answer(Request({"CNI_COMMAND": "VERSION"}, b'{"cniVersion":"0.4.0"}'))

    assert json.loads(answer.stdout)["cniVersion"] == "0.4.0"


async def test_error_has_the_version_of_the_request(node: Node) -> None:
    response = await run(node, "ADD", cniVersion="0.4.0", name="-")

    assert response.body["cniVersion"] == "0.4.0"


async def test_failures_are_counted_and_logged_with_the_container(
    node: Node, caplog: pytest.LogCaptureFixture
) -> None:
    await run(node, "ADD", name="-")
    await add(node)
    await run(node, "DEL")

    assert (node.verbs.counters.adds, node.verbs.counters.dels) == (1, 1)
    assert node.verbs.counters.failures == 1
    assert caplog.records[0].cni_containerid == "c1"  # type: ignore[attr-defined]


async def test_failed_status_calls_are_not_logged_as_warnings(
    node: Node, caplog: pytest.LogCaptureFixture
) -> None:
    node.ipam.not_ready = "universe is full"

    await run(node, "STATUS")

    assert caplog.text == ""


async def test_add_has_the_reason_while_packets_of_a_new_pod_would_not_pass(node):
    node.router.not_ready = "packets are not encrypted"
    await run(node, "STATUS")

    refused = await run(node, "ADD")
    assert (refused.code, refused.body["msg"]) == (11, "router: packets are not encrypted")
    assert node.is_empty

    node.router.not_ready = ""
    assert (await run(node, "ADD")).body["ips"]
