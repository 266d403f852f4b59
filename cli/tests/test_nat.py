"""What the command says about nodes behind NAT."""

from dataclasses import replace

import pytest

from cli.tests.test_why_remedies import advice, case_of
from weave.gossip.v1 import gossip_pb2
from weave.router.v1 import documents_pb2
from weave.router.v1 import router_pb2 as pb
from weave_cli.diagnosis.status import lists, status
from weave_cli.diagnosis.why import connection, way
from weave_cli.diagnosis.why.facts import End, Place, Trace
from weave_cli.sidecar.story import Story
from weave_cli.web import reading
from weave_cli.web.model import Node
from weave_client.testing.answers import N2, N3
from weave_model.prefix import Prefix

Response = pb.TraceConnectionResponse


def behind_nat():
    """A case in which n2 is behind another gateway, and n3 relays."""
    case = case_of()
    path, links = case.answers.router.paths[0], case.answers.gossip.connections
    path.kind, path.via, path.across_nat, path.behind_nat = pb.PATH_KIND_RELAY, N3, True, True
    del links[:]
    failed = gossip_pb2.CONNECTION_STATE_FAILED
    links.add(address="192.168.2.2:6783", peer=N2, state=failed, last_error="timed out")
    return case


def to_the_node(reply, interface):
    sent = pb.TracedPacket(end=pb.TracedPacket.END_LEFT, interface=interface, source="10.32.0.2")
    node = End(Place.REMOTE_NODE, Prefix.parse("192.168.2.2"), "node n2", N2)
    trace = Trace(Response(reply=reply, sent=sent))
    return replace(behind_nat(), destination=node, protocol="TCP", port=9100, trace=trace)


def test_dials_to_a_peer_behind_another_gateway_are_no_fault():
    answers = behind_nat().answers

    told = "\n".join(line.text for line in Story().news(answers, ""))

    for text in (lists.connections(answers), told):
        assert "both nodes are behind NAT" in text
        assert "timed out" not in text
    assert "Connections: 1 (1 relayed)" in "\n".join(status._mesh(answers))


def test_dials_stay_a_fault_if_the_relay_is_one():
    answers = behind_nat().answers
    answers.router.paths[0].cause = pb.PATH_CAUSE_NAT_BLOCKED

    assert "failed      timed out" in lists.connections(answers)


def test_page_shows_no_limit_for_a_normal_relay():
    nodes = [Node(peer, peer, False, True, "", None) for peer in (N2, N3)]
    for is_normal in (True, False):
        exception = {"peer": bytes.fromhex(N3.replace(":", "")), "nat_relay": is_normal}
        paths = {N2: documents_pb2.Paths(exceptions=[exception])}

        assert len(list(reading._limits(paths, nodes))) == (not is_normal)


@pytest.mark.parametrize(
    ("cause", "words"),
    [
        (pb.PATH_CAUSE_NAT_UNENCRYPTED, "Set encryption=on"),
        (pb.PATH_CAUSE_NAT_WITHOUT_RELAY, "Keep a node running that both reach"),
        (pb.PATH_CAUSE_NAT_BLOCKED, "at the node with a public address"),
    ],
)
def test_why_gives_the_remedy_for_nat_also_for_the_address_of_a_node(cause, words):
    for case in (behind_nat(), to_the_node(Response.REPLY_SILENT, "eth0")):
        path = case.answers.router.paths[0]
        path.state, path.cause = pb.PATH_STATE_FAILED, cause

        assert words in advice(way.path(case))


def test_why_names_the_relay_if_the_mesh_has_lost_the_peer_with_it():
    case = behind_nat()
    path = case.answers.router.paths[0]
    path.state, path.cause = pb.PATH_STATE_FAILED, pb.PATH_CAUSE_NAT_WITHOUT_RELAY
    for peer in case.answers.gossip.peers:
        peer.reachable = False

    assert "Keep a node running that both reach" in advice(way.path(case))


@pytest.mark.parametrize(
    "reply", [Response.REPLY_SILENT, Response.REPLY_UNREACHABLE, Response.REPLY_REFUSED]
)
def test_why_names_nat_if_packets_to_a_node_leave_outside_the_tunnel(reply):
    [step] = connection.steps(to_the_node(reply, "eth0"))

    assert step.text.startswith("n2 is behind NAT, and the tunnel does not carry its address")


def test_why_doubts_an_answer_from_outside_the_tunnel():
    steps = connection.steps(to_the_node(Response.REPLY_ACCEPTED, "eth0"))

    assert any("another machine with this address" in step.text for step in steps)


def test_why_looks_at_the_node_if_packets_take_the_tunnel():
    case = to_the_node(Response.REPLY_SILENT, "vxlan-6784")

    assert advice(connection.steps(case)) == "Look at the program and at the firewall of n2"


def test_public_node_is_not_behind_the_gateway_of_this_one():
    case = to_the_node(Response.REPLY_SILENT, "eth0")
    case.answers.router.paths[0].behind_nat = False

    assert advice(connection.steps(case)).startswith("Look at the routes")
