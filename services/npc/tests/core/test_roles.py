"""The client of a connection without a handshake is named only by signs that agree."""

import pytest

from weave_npc.core.verdicts.roles import Party, is_client


@pytest.mark.parametrize(
    ("client", "server"),
    [
        (Party(40000), Party(80)),
        (Party(40000), Party(50051, listens=True)),
        (Party(800), Party(50051, listens=True)),
        (Party(40000, listens=False), Party(50051)),
        (Party(40000, listens=False), Party(80, listens=False)),
    ],
)
def test_client_is_found_whichever_end_sends(client, server):
    assert is_client(client, server) is True
    assert is_client(server, client) is False


@pytest.mark.parametrize(
    "ends",
    [
        (Party(40000), Party(50051)),
        (Party(800, listens=False), Party(50051)),
        (Party(7946, listens=True), Party(7946, listens=True)),
        (Party(40000, listens=False), Party(50051, listens=False)),
    ],
)
def test_no_client_is_named_if_signs_are_missing_or_disagree(ends):
    assert is_client(*ends) is is_client(*reversed(ends)) is None
