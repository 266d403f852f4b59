"""Links break, change their address or get replaced."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from services.gossip.tests.shell.calls import Nodes, start_all
from services.gossip.tests.shell.cluster import PATIENCE_S, errors, is_linked
from weave.gossip.v1 import gossip_pb2
from weave_gossip.network import underlay
from weave_gossip.network.link.handshake import STEP_S


async def test_status_of_a_link_shows_why_the_last_one_ended(nodes: Nodes) -> None:
    one, other = nodes(2)
    await start_all([one, other])

    await other.stop()
    await other.start(one.address)

    for_one = [each.last_error for each in (await one.until(is_linked)).connections]
    assert for_one == ["shutting down"]
    # The restarted peer had no link since its start.
    assert errors(await other.until(is_linked)) == []


async def test_broken_path_is_noticed_within_ten_seconds_on_both_sides(
    nodes: Nodes, wires: Any, clock: Any
) -> None:
    one, other = nodes(2)
    await one.start(no_discovery=True)
    wire = await wires(one)
    await other.start(wire.address, no_discovery=True)
    for node in (one, other):
        await node.until_connected(2)

    wire.is_cut = True
    await clock.advance(10)

    for node in (one, other):
        status = await node.until_connected(1)
        assert status.terminated_connections == 1


async def test_half_open_link_is_replaced_by_the_next_dial(
    nodes: Nodes, wires: Any, clock: Any
) -> None:
    """The last message of the handshake gets lost. So only one side has a link.

    If the half-open link won, the other side would be refused until the link ends.
    """
    one, other = nodes(2)
    await one.start(no_discovery=True)
    wire = await wires(one)
    # Greeting and hello arrive, the verdict does not.
    wire.messages_heard = 2
    await other.start(wire.address, no_discovery=True)
    async with asyncio.timeout(PATIENCE_S):
        await wire.is_silent.wait()
    await one.until(is_linked)
    assert not is_linked(await other.status())
    wire.messages_heard = None

    await clock.advance(STEP_S)
    assert errors(await other.until(errors)) == [f"no verdict within {STEP_S:g} s"]

    # With the back-off, the half-open link could end by silence before the next dial.
    await other.gossip.Connect(gossip_pb2.ConnectRequest(targets=[wire.address]))
    await other.until(is_linked)
    status = await one.until(
        lambda status: is_linked(status) and status.terminated_connections >= 1
    )
    # The newer dial replaced the link. The end of a silent link would show an error.
    assert errors(status) == []
    assert status.terminated_connections == 1


async def test_changed_underlay_address_reaches_the_mesh(
    nodes: Nodes, clock: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    members = nodes(2)
    found = [[b"\x0a\0\0\1"]]
    monkeypatch.setattr(underlay, "find_underlay_addresses", lambda _: found[0])
    await members[0].start(underlay_address=())
    await members[1].start(members[0].address)
    name = await members[0].name()
    await members[1].until_connected(2)

    found[0] = [b"\x0a\0\0\2"]
    await clock.advance(16)

    await members[1].until(
        lambda status: (
            [list(peer.underlay_addresses) for peer in status.peers if peer.name == name]
            == [["10.0.0.2"]]
        )
    )
