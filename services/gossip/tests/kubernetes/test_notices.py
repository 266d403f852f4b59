"""Notices report lasting faults of the mesh, each once."""

from __future__ import annotations

from weave_gossip.kubernetes.notices import (
    UNREACHED_FOR_S,
    Notices,
    Sight,
)
from weave_model.peer import PeerName
from weave_model.prefix import Prefix

PEER = PeerName(bytes([0, 0, 0, 0, 0, 9]))
WELL = Sight()


def reasons(notices: Notices, sight: Sight, now: float) -> list[str]:
    return [notice.reason for notice in notices.look(sight, now)]


def test_notices_name_the_trusted_subnets_once() -> None:
    notices = Notices([Prefix.parse("10.0.1.0/24")])

    (told,) = notices.look(WELL, 0)

    assert (told.reason, told.is_warning) == ("WeaveTrustedSubnets", False)
    assert "NOT encrypted between nodes in the trusted subnets 10.0.1.0/24" in told.message
    assert reasons(notices, WELL, 1) == []


def test_notices_report_unreachable_nodes_together_after_a_while() -> None:
    notices = Notices()
    notices.look(WELL, 0)
    lost = Sight(unreached={f"n{i}": "" for i in range(7)})
    notices.look(lost, 1)

    assert reasons(notices, lost, UNREACHED_FOR_S) == []
    (told,) = notices.look(lost, 1 + UNREACHED_FOR_S)
    assert "n0, n1, n2, n3, n4 and 2 more" in told.message
    assert "6783" in told.message
    assert reasons(notices, lost, 900) == []


def test_notices_report_a_node_again_when_it_is_unreachable_again() -> None:
    notices = Notices()
    notices.look(WELL, 0)
    lost = Sight(unreached={"b": "connection refused"})
    for start in (100.0, 300.0):
        notices.look(lost, start)
        (told,) = notices.look(lost, start + UNREACHED_FOR_S)
        assert "connection refused" in told.message
        notices.look(WELL, start + UNREACHED_FOR_S + 1)


def test_notices_use_the_same_key_on_all_agents_for_a_departed_node() -> None:
    gone = Sight(departed={PEER: "node3"})
    told = []
    for _ in range(2):
        notices = Notices()
        notices.look(WELL, 0)
        told += notices.look(gone, 1)
        assert notices.look(gone, 2) == []

    assert [notice.reason for notice in told] == ["WeaveNodeDeparted"] * 2
    assert told[0] == told[1]
    assert told[0].key
    assert "node3" in told[0].message


def test_notices_ignore_peers_that_departed_before_the_start() -> None:
    assert reasons(Notices(), Sight(departed={PEER: "node3"}), 0) == []
