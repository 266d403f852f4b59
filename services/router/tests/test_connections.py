"""Finds tracked connections that the rules would reject."""

from __future__ import annotations

import pytest

from weave_model.prefix import Prefix
from weave_router.core.rules.connections import Connection, is_forbidden

UNIVERSES = (Prefix.parse("10.32.0.0/12"), Prefix.parse("fd00:32::/32"))
TCP, UDP = 6, 17


@pytest.mark.parametrize(
    ("protocol", "port", "forbidden"),
    [
        (TCP, 6783, True),
        (UDP, 6784, True),
        (UDP, 6783, True),
        (UDP, 6785, True),
        (TCP, 80, False),
    ],
)
@pytest.mark.parametrize(
    ("pod", "outside", "node"),
    [("10.32.0.3", "192.0.2.7", "10.99.0.1"), ("fd00:32::3", "2001:db8::7", "fd99::1")],
)
def test_is_forbidden_covers_mesh_ports_only_at_peers(
    pod: str, outside: str, node: str, protocol: int, port: int, *, forbidden: bool
) -> None:
    ends = map(Prefix.parse, (pod, outside, outside, node))
    connection = Connection(*ends, protocol=protocol, reply_source_port=port)

    assert is_forbidden(connection, UNIVERSES, {connection.destination}) is forbidden
    assert not is_forbidden(connection, UNIVERSES, ())
