"""Addresses from another IPAM plugin: its input, and the use of its output."""

from __future__ import annotations

import pytest

from weave.types.v1.types_pb2 import Route
from weave_cni_shim.addresses import source as addresses
from weave_cni_shim.testing import calls
from weave_cni_shim.testing.fixtures import node
from weave_cni_shim.testing.node import Node
from weave_cni_shim.testing.other_plugin import KEY, RESULT, Plugin, body, plugin, run
from weave_model.errors import Conflict, NotReady

__all__ = ["node", "plugin"]


async def test_s50_plugin_gets_the_same_environment_and_configuration(
    node: Node, plugin: Plugin
) -> None:
    await run(node, "ADD", mtu=1400)

    assert plugin.stdin("ADD")["ipam"] == {"type": "other", "x": 1}
    assert plugin.stdin("ADD")["mtu"] == 1400
    environ = plugin.environ("ADD")
    assert environ["CNI_CONTAINERID"] == "c1"
    assert environ["CNI_PATH"] == "/none"
    assert "TRACEPARENT" not in environ


async def test_add_claims_the_addresses_of_the_plugin(node: Node, plugin: Plugin) -> None:
    del plugin
    answer = await run(node, "ADD")

    assert answer.exit_code == 0
    assert body(answer)["ips"] == [
        {"address": "10.32.7.9/32", "gateway": "169.254.1.1", "interface": 1}
    ]
    assert body(answer)["dns"] == {"nameservers": ["10.96.0.10"]}
    assert node.ipam.held[KEY].addresses[0] == "10.32.7.9/32"
    port = node.router.ports[KEY].attachment
    assert list(port.routes) == [Route(destination="192.0.2.0/24")]
    assert port.generation == node.ipam.held[KEY].generation


async def test_add_uses_our_routes_when_the_plugin_gives_none(node: Node, plugin: Plugin) -> None:
    plugin.answers({"ips": RESULT["ips"]})

    await run(node, "ADD")

    port = node.router.ports[KEY].attachment
    assert (list(port.routes), port.no_routes) == ([], False)


async def test_del_calls_the_plugin_after_the_interface_is_gone(node: Node, plugin: Plugin) -> None:
    await run(node, "ADD")
    node.stage.calls.clear()

    assert (await run(node, "DEL")).exit_code == 0

    assert plugin.calls == ["ADD", "DEL"]
    assert node.stage.calls == ["router.detach", "npc.retire", "ipam.release"]
    assert node.is_empty


async def test_s52_runtime_gets_stderr_of_the_plugin(node: Node, plugin: Plugin) -> None:
    del plugin
    assert (await run(node, "ADD")).stderr == b"told by ADD\n"


@pytest.mark.parametrize("command", ["CHECK", "DEL", "GC", "STATUS"])
async def test_s52_runtime_gets_errors_of_the_plugin(
    node: Node, plugin: Plugin, command: str
) -> None:
    await node.become_ready()
    added = await run(node, "ADD")
    plugin.does(command, """echo '{"code":11,"msg":"busy","details":"later"}'; exit 1""")

    config = {"prevResult": body(added), "cni.dev/valid-attachments": []}
    answer = await run(node, command, **config)

    assert answer.exit_code == 1
    assert "other: busy" in answer.stdout.decode()
    assert answer.stderr == f"told by {command}\n".encode()


@pytest.mark.parametrize("command", ["CHECK", "GC", "STATUS"])
async def test_s36_s47_plugin_gets_check_gc_and_status(
    node: Node, plugin: Plugin, command: str
) -> None:
    await node.become_ready()
    added = await run(node, "ADD")

    config = {"prevResult": body(added), "cni.dev/valid-attachments": []}
    assert (await run(node, command, **config)).exit_code == 0

    assert plugin.calls[0] == "ADD"
    assert plugin.calls[-1] == command


async def test_s22_plugin_gets_a_del_when_its_add_fails(node: Node, plugin: Plugin) -> None:
    plugin.does("ADD", "exit 3")

    answer = await run(node, "ADD")

    assert body(answer)["code"] == 999
    assert body(answer)["msg"] == "other failed: told by ADD"
    assert plugin.calls == ["ADD", "DEL"]
    assert node.is_empty


async def test_s22_plugin_gets_a_del_when_a_later_step_fails(node: Node, plugin: Plugin) -> None:
    node.stage.errors["router.prepare:before"] = NotReady("down")

    assert body(await run(node, "ADD"))["code"] == 11

    assert plugin.calls == ["ADD", "DEL"]
    assert node.is_empty


async def test_plugin_gets_back_an_address_outside_the_universe(node: Node, plugin: Plugin) -> None:
    plugin.answers({"ips": [{"address": "192.0.2.9/24"}]})

    answer = await run(node, "ADD")

    assert body(answer)["code"] == 7
    assert "192.0.2.9/32 is outside 10.32.0.0/12" in body(answer)["msg"]
    assert plugin.calls == ["ADD", "DEL"]


async def test_s18_plugin_gets_no_second_add(node: Node, plugin: Plugin) -> None:
    """Otherwise it would refuse the second ADD, and the following DEL would remove the first."""
    await run(node, "ADD")

    assert body(await run(node, "ADD"))["code"] == 100

    assert plugin.calls == ["ADD"]
    assert node.router.ports[KEY].is_open


@pytest.mark.usefixtures("plugin")
async def test_restarted_container_gets_no_address_that_ipam_refuses(node: Node) -> None:
    """The node may have been removed, so that another pod has the address now."""
    await run(node, "ADD")
    node.router.ports.clear()
    node.stage.errors["ipam.claim:before"] = Conflict("another peer owns the address")

    assert "another peer owns the address" in body(await run(node, "ADD"))["msg"]


async def test_add_uses_the_addresses_of_an_interrupted_add(node: Node, plugin: Plugin) -> None:
    await run(node, "ADD")
    node.router.ports.clear()

    assert (await run(node, "ADD")).exit_code == 0

    assert plugin.calls == ["ADD"]
    assert node.router.ports[KEY].attachment.addresses == ["10.32.7.9/32"]


async def test_plugin_is_killed_when_it_hangs(
    node: Node, plugin: Plugin, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(addresses, "PLUGIN_S", 0.05)
    plugin.does("ADD", "exec sleep 60")

    answer = await run(node, "ADD")

    assert body(answer)["code"] == 11
    assert body(answer)["msg"] == "other: no answer within 0.05 s"


async def test_error_names_a_missing_plugin(node: Node) -> None:
    answer = await run(node, "ADD")

    assert body(answer)["code"] == 7
    assert f"IPAM plugin 'other' is not in any of /none, {node.folder}/bin" in body(answer)["msg"]
    assert len(node.spool) == 0


async def test_del_succeeds_when_the_plugin_was_uninstalled(node: Node, plugin: Plugin) -> None:
    await run(node, "ADD")
    plugin.path.unlink()

    assert (await run(node, "DEL")).exit_code == 0

    assert node.is_empty


@pytest.mark.parametrize("name", ["host local", "other"])
async def test_s30_del_needs_no_plugin_that_was_configured_later(
    node: Node, plugin: Plugin, name: str
) -> None:
    """A wrong edit of the configuration must not keep all running pods."""
    plugin.does("DEL", "exit 1")
    await calls.add(node)

    response = await calls.run(node, "DEL", ipam={"type": name})

    assert response.status == 0
    assert node.is_empty


async def test_error_names_a_plugin_that_cannot_run(node: Node, plugin: Plugin) -> None:
    plugin.path.chmod(0o644)

    assert "other cannot be run: Permission denied" in body(await run(node, "ADD"))["msg"]
