"""Peers that must not be linked are refused, and both sides show the reason."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import Any

import pytest

from services.gossip.tests.shell.calls import Nodes, start_all, waits_after_failure
from services.gossip.tests.shell.cluster import PATIENCE_S, errors, is_linked
from weave.gossip.v1 import gossip_pb2
from weave_gossip.network.link import link
from weave_model.peer import PeerName
from weave_model.prefix import Prefix


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ours", "theirs", "here", "there"),
    [
        ("a", "b", "wrong secret", "wrong secret"),
        ("a", "", "no secret there, but one is set here", "no secret here, but one is set there"),
    ],
)
async def test_wrong_secret_is_shown_on_both_sides_and_does_not_disturb_others(
    nodes: Nodes, ours: str, theirs: str, here: str, there: str
) -> None:
    members, [stranger] = nodes(2), nodes(1)
    await start_all(members, password=ours)

    await stranger.start(members[0].address, password=theirs)

    status = await stranger.until(waits_after_failure)
    assert there in errors(status)
    assert here in errors(await members[0].until(errors))
    assert len((await members[1].until_connected(2)).peers) == 2
    assert (await members[0].status()).encrypted is True


@pytest.mark.slow
@pytest.mark.parametrize("secret", ["", "a"])
async def test_replayed_handshake_is_refused_with_the_reason_on_both_sides(
    nodes: Nodes, wires: Any, secret: str
) -> None:
    """An attacker who sends the recorded bytes of a dialler gets no link, but the reason."""
    one, other = nodes(2)
    await one.start(no_discovery=True, password=secret)
    wire = await wires(one)
    await other.start(wire.address, no_discovery=True, password=secret)
    for node in (one, other):
        await node.until(is_linked)

    reader, writer = await asyncio.open_connection("127.0.0.1", one.config.port)
    writer.write(bytes(wire.recorded))
    async with asyncio.timeout(PATIENCE_S):
        answer = await reader.read()
    writer.close()

    [reason] = [error for error in errors(await one.until(errors)) if error]
    if secret:
        # The rest of the recording is encrypted with the key of the recorded handshake.
        assert reason.startswith("broken TLS: ")
    else:
        assert reason == "the hello belongs to another greeting"
        assert reason.encode() in answer
    for node in (one, other):
        status = await node.status()
        assert gossip_pb2.CONNECTION_STATE_ESTABLISHED in [e.state for e in status.connections]
        assert status.terminated_connections == 0


async def test_two_machines_with_one_name_are_detected(
    nodes: Nodes, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    one, clone = nodes(2)
    await one.start()
    name = await one.name()

    await clone.start(one.address, name=PeerName.parse(name))
    status = await clone.until(errors)

    [connection] = [each for each in status.connections if each.outbound]
    assert connection.state == gossip_pb2.CONNECTION_STATE_FAILED
    assert f'local "{name}(node1)" and remote "{name}(node0)" peer names collision' in errors(
        status
    )
    assert connection.next_try_unix_s < 0
    assert any("peer names collision" in error for error in errors(await one.until(errors)))


async def test_peer_with_another_range_is_refused_with_both_ranges(nodes: Nodes) -> None:
    one, other = nodes(2)
    await one.start(ipalloc_range=(Prefix.parse("10.32.0.0/12"),))

    await other.start(one.address, ipalloc_range=(Prefix.parse("10.96.0.0/12"),))

    [reason] = errors(await other.until(errors))
    assert "10.32.0.0/12" in reason
    assert "10.96.0.0/12" in reason


async def test_peer_of_another_cluster_is_refused(nodes: Nodes) -> None:
    one, other = nodes(2)
    await one.start(cluster_id="red")

    await other.start(one.address, cluster_id="blue")

    assert errors(await other.until(errors)) == ["another cluster: here 'blue', there 'red'"]


async def test_malformed_bytes_close_only_their_connection(nodes: Nodes) -> None:
    members = nodes(2)
    await start_all(members)
    port = members[0].config.port

    for junk in (b"GET / HTTP/1.0\r\n\r\n", b"\xff" * 5000, bytes(4), b"\0\0\0\x01\xff"):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(junk)
        with contextlib.suppress(ConnectionError):
            async with asyncio.timeout(PATIENCE_S):
                while await reader.read(100):
                    pass
        writer.close()
        with contextlib.suppress(ConnectionError):
            await writer.wait_closed()

    status = await members[0].until_connected(2)
    assert "the other side does not speak the weave protocol" in errors(status)
    assert status.terminated_connections <= 1


@pytest.mark.slow
async def test_log_contains_no_secret(nodes: Nodes, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    members = nodes(2)

    await start_all(members, password="hush-hush", password_previous="old-hush")
    status = await members[0].status()

    assert "hush" not in caplog.text
    assert "hush" not in str(status)


@pytest.mark.slow
async def test_secret_can_be_changed_one_peer_at_a_time(nodes: Nodes) -> None:
    """Peers accept the old and the new secret at once, so only a restarting peer is offline."""
    members = nodes(3)
    await start_all(members, password="old")

    for step in (
        {"password": "new", "password_previous": "old"},
        {"password": "new", "password_previous": ""},
    ):
        for node in members:
            await node.stop()
            await node.start(*(each.address for each in members if each is not node), **step)
            for each in members:
                await each.until_connected(3)

    for node in members:
        status = await node.status()
        assert status.encrypted
        assert not [error for error in errors(status) if "secret" in error]


async def test_error_in_one_frame_ends_only_one_link(
    nodes: Nodes, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    members = nodes(2)
    await start_all(members)

    def fail(data: bytes) -> None:
        monkeypatch.undo()
        raise RuntimeError("a bug")

    # If both peers dialled each other, one of two links has ended by now.
    before = [(await node.status()).terminated_connections for node in members]
    monkeypatch.setattr(link, "decode_frame", fail)
    for node, ended in zip(members, before, strict=True):
        await node.until(lambda status, ended=ended: status.terminated_connections > ended)  # type: ignore[misc]
    for node in members:
        await node.until_connected(2)

    assert "could not handle a frame" in caplog.text
