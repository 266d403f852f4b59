"""The addresses that a peer dials: stored, resumed, changed, and explained in its status."""

from __future__ import annotations

import asyncio
import logging
import socket
from typing import Any

import grpc
import pytest

from services.gossip.tests.shell.calls import Nodes, code_of, waits_after_failure
from services.gossip.tests.shell.cluster import errors
from weave.gossip.v1 import gossip_pb2


async def test_peer_stops_dialling_its_own_address_after_one_message(
    nodes: Nodes, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    [node] = nodes(1)

    # The peer does not know this address of its own, for example behind a port forwarding.
    await node.start(node.address, underlay_address=(b"\x0a\0\0\1",))
    status = await node.until(errors)

    [connection] = [each for each in status.connections if each.outbound]
    assert connection.state == gossip_pb2.CONNECTION_STATE_FAILED
    assert connection.last_error == "cannot connect to ourself"
    assert connection.next_try_unix_s < 0
    said = [each for each in caplog.messages if "cannot connect to ourself" in each]
    assert len([each for each in said if each.startswith("->")]) == 1


async def test_status_explains_an_own_address_among_the_targets_without_a_dial(
    nodes: Nodes,
) -> None:
    """This happens if all nodes get the same list of nodes."""
    [node] = nodes(1)

    await node.start(node.address)

    [connection] = (await node.until(lambda status: status.connections)).connections
    assert connection.address == node.address
    assert connection.state == gossip_pb2.CONNECTION_STATE_FAILED
    assert connection.last_error == "cannot connect to ourself"
    assert connection.next_try_unix_s < 0


async def test_resume_dials_the_peers_of_the_last_start(nodes: Nodes) -> None:
    one, other = nodes(2)
    await one.start(other.address)
    await one.stop()

    await one.start(resume=True)

    assert list((await one.status()).targets) == [other.address]


@pytest.mark.slow
async def test_changed_targets_are_stored_and_resumed(nodes: Nodes) -> None:
    members = nodes(3)
    for node in members:
        await node.start()
    one = members[0]

    await one.gossip.Connect(
        gossip_pb2.ConnectRequest(targets=[each.address for each in members[1:]])
    )
    await one.until_connected(3)
    await one.gossip.Forget(gossip_pb2.ForgetRequest(targets=[members[2].address, "10.9.9.9"]))
    assert (await one.until_connected(3)).targets == [members[1].address]
    await one.stop()
    await one.start(resume=True)

    assert (await one.until_connected(3)).targets == [members[1].address]
    await one.gossip.Connect(gossip_pb2.ConnectRequest(targets=[members[2].address], replace=True))
    assert (await one.status()).targets == [members[2].address]


async def test_forgotten_target_disappears_from_status(nodes: Nodes) -> None:
    node, away = nodes(2)
    await node.start(away.address)
    await node.until(waits_after_failure)

    await node.gossip.Forget(gossip_pb2.ForgetRequest(targets=[away.address]))

    status = await node.until(lambda status: not status.connections)
    assert status.targets == []


async def test_connect_names_each_invalid_target(nodes: Nodes) -> None:
    [node] = nodes(1)
    await node.start()

    request = gossip_pb2.ConnectRequest(targets=["10.0.0.256", "good", "a:b:c"])
    code, details = await code_of(node.gossip.Connect(request))

    assert code is grpc.StatusCode.INVALID_ARGUMENT
    assert "'10.0.0.256'" in details
    assert "'a:b:c'" in details
    assert "good" not in details
    assert (await node.status()).targets == []


async def test_dialler_tries_each_address_of_a_name(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The name of a headless Service also has the address of this peer and of absent peers."""
    members, [away] = nodes(2), nodes(1)
    known = [away.config.port, *(each.config.port for each in members)]

    async def resolve(host: str, port: int, **_: Any) -> list[Any]:
        assert (host, port) == ("peers.example", 6783)
        return [(None, None, None, None, ("127.0.0.1", each)) for each in known]

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", resolve)
    for node in members:
        await node.start("peers.example:6783", underlay_address=(b"\x0a\0\0\1",))

    for node in members:
        status = await node.until_connected(2)
        assert status.targets == ["peers.example:6783"]


async def test_status_names_a_host_name_that_cannot_be_resolved(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def resolve(*_: Any, **__: Any) -> list[Any]:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", resolve)
    [node] = nodes(1)
    await node.start("nobody.example")

    status = await node.until(waits_after_failure)

    assert errors(status) == ["nobody.example cannot be resolved: name or service not known"]


async def test_status_shows_the_network_error_of_an_absent_peer(nodes: Nodes) -> None:
    node, away = nodes(2)

    await node.start(away.address)

    assert errors(await node.until(errors)) == ["connection refused"]
