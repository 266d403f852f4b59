"""The problems of the mesh."""

from __future__ import annotations

import pytest

from weave_gossip.core.documents import DocumentId
from weave_gossip.core.status import Connection, ConnectionState, PeerView, QuarantinedDocument
from weave_gossip.service import problems
from weave_model.peer import PeerName
from weave_model.problem import Severity

PEER = PeerName(bytes([0, 0, 0, 0, 0, 2]))
LINK = Connection("10.0.0.3:6783", True, ConnectionState.ESTABLISHED)


def failed(error: str, *, differs: bool = False) -> Connection:
    state = ConnectionState.FAILED
    return Connection("10.0.0.2:6783", True, state, last_error=error, settings_differ=differs)


@pytest.mark.parametrize("error", ["no connection within 5 s", "no route to host"])
def test_closed_port_is_an_error_that_names_it(error: str) -> None:
    (found,) = problems.of_links([failed(error)], [], [], 6783)

    assert found.cause == f"no other node answers on TCP 6783 (10.0.0.2:6783: {error})"
    assert found.severity is Severity.ERROR


@pytest.mark.parametrize(
    "connections", [[failed("connection refused")], [failed("no connection within 5 s"), LINK], []]
)
def test_node_without_an_agent_is_no_problem(connections: list[Connection]) -> None:
    assert list(problems.of_links(connections, [], [], 6783)) == []


def test_unreachable_peers_and_nodes_are_named_once() -> None:
    (found,) = problems.of_links([LINK], [PeerView(PEER, "n2", False, False, 1)], ["n2", "n4"], 1)

    assert (found.cause, found.severity) == ("the mesh does not reach n2, n4", Severity.WARNING)


def test_wrong_secret_is_named_instead_of_the_port() -> None:
    (found,) = problems.of_links([failed("wrong secret", differs=True)], [], [], 6783)

    assert (found.cause, found.severity) == (
        "no link to 10.0.0.2:6783: wrong secret",
        Severity.ERROR,
    )


def test_other_range_is_worse_than_an_unreadable_document() -> None:
    name = DocumentId(topic="ring", writer=PEER, key="4")
    reasons = "Incompatible IP allocation ranges", "no ring"

    found = problems.of_documents([QuarantinedDocument(name, 1, 1, r, 0) for r in reasons], {})

    assert [(each.kind, each.severity) for each in found] == [
        ("other-range", Severity.ERROR),
        ("quarantined-document", Severity.WARNING),
    ]


def test_failures_of_other_services_keep_their_service() -> None:
    found = problems.of_others(["host: cannot write: full", "weave: the service does not answer"])

    assert [(p.service, p.kind) for p in found] == [
        ("host", "failing-work"),
        ("weave", "no-answer"),
    ]


def test_reachable_peers_of_a_release_that_is_too_old_are_named() -> None:
    versions = ["0.3.0", "0.2.0-dev", "0.4.0-dev.20260131120000.g1a2b3c4d", "0.10.0", "", "mine"]
    peers = [
        PeerView(PEER, f"n{number}", False, True, 1, software_version=version)
        for number, version in enumerate(versions)
    ]
    away = PeerView(PEER, "away", False, False, 1, software_version="0.3.0")

    (found,) = problems.of_versions([*peers, away])

    assert found.cause.endswith(": n0 (0.3.0), n1 (0.2.0-dev)")
    assert "to 0.4.0 first" in found.remedy
    assert list(problems.of_versions([*peers[2:], away])) == []
