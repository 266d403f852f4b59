"""Each change of the secret can be made on one peer after the other, without a split mesh."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from services.gossip.tests.shell.cluster import Node

Nodes = Callable[[int], list[Node]]
OLD, NEW = "an old secret, long enough", "a new secret, long enough"
NONE = {"password": "", "password_previous": "", "password_optional": False}
OPTIONAL = NONE | {"password": NEW, "password_optional": True}
ONLY = NONE | {"password": NEW}
BOTH = ONLY | {"password_previous": OLD}


@pytest.mark.slow
@pytest.mark.parametrize(
    "steps",
    [
        pytest.param([NONE, OPTIONAL, ONLY], id="introduce"),
        pytest.param([ONLY, OPTIONAL, NONE], id="remove"),
        pytest.param([NONE | {"password": OLD}, BOTH, ONLY], id="replace"),
    ],
)
async def test_mesh_stays_connected_while_the_secret_changes(
    nodes: Nodes, steps: list[dict[str, Any]]
) -> None:
    pair = nodes(2)
    first, *later = steps
    for node in pair:
        await node.start(*(other.address for other in pair if other is not node), **first)

    for step in later:
        for node in pair:
            await node.stop()
            await node.start(*node.config.peers, **step)
            for each in pair:
                await each.until_connected(2)

    for node in pair:
        status = await node.status()
        assert status.encrypted == bool(steps[-1]["password"])
        assert [each.encrypted for each in status.connections] == [status.encrypted]
