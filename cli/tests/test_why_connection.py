"""`weave why` concludes from a connection of the pod. Real ones are in tests/lab."""

from __future__ import annotations

import pytest

from cli.tests.command import Weave
from cli.tests.why_node import DB, OF_N3, REMOTE, WEB, Listener, answer_of_n2, item, view
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2 as pb
from weave.router.v1.inspection_pb2 import InspectionAnswer
from weave_client.testing.node import FakeNode

SERVER = "203.0.113.7"
Packet = pb.TracedPacket
Response = pb.TraceConnectionResponse
ACCEPTED, REFUSED = Response.REPLY_ACCEPTED, Response.REPLY_REFUSED
NO_PORT = Response.REPLY_NO_PORT
SILENT, UNREACHABLE = Response.REPLY_SILENT, Response.REPLY_UNREACHABLE


@pytest.fixture
def outside(pods: FakeNode) -> FakeNode:
    """No rule translates the address of the server."""
    pods.answers["router", "Translate"] = pb.TranslateResponse(address=SERVER, port=443)
    return pods


def packet(end: Packet.End.ValueType, *chains: str) -> Packet:
    """It leaves through a device, or its last chain drops it."""
    met = [Packet.Chain(name=name, verdict="accept") for name in chains]
    return Packet(end=end, interface="eth0", source="192.0.2.1", chains=met)


def traced(pods: FakeNode, reply: Response.Reply.ValueType, **packets: Packet) -> None:
    """The result of the next connection."""
    pods.answers["router", "TraceConnection"] = Response(reply=reply, **packets)


@pytest.mark.parametrize(
    ("reply", "words"),
    [
        (ACCEPTED, "ok    connection   TCP 443 of 203.0.113.7 accepts a connection of shop/web"),
        (REFUSED, "fails: TCP 443 of 203.0.113.7 refuses connections"),
        (SILENT, "fails: packets leave this node through eth0 from 192.0.2.1, but"),
        (UNREACHABLE, "TCP 443 of 203.0.113.7 is unreachable there"),
    ],
)
def test_why_tries_an_address_outside(
    outside: FakeNode, weave: Weave, reply: Response.Reply.ValueType, words: str
) -> None:
    traced(outside, reply, sent=packet(Packet.END_LEFT))

    done = weave("why", "shop/web", SERVER, "443")

    assert words in done.out
    assert done.status == int(reply != ACCEPTED)


@pytest.mark.parametrize(
    ("end", "words"),
    [
        (Packet.END_DROPPED, "chain ip wall f of this node drops the answer"),
        (Packet.END_UNROUTED, "this node does not route the answer"),
        (Packet.END_LOST, "the answer disappears on this node"),
    ],
)
def test_why_notices_that_answers_are_lost(
    outside: FakeNode, weave: Weave, end: Packet.End.ValueType, words: str
) -> None:
    traced(outside, SILENT, sent=packet(Packet.END_LEFT), answer=packet(end, "ip wall f"))

    assert f"fails: {words}" in weave("why", "shop/web", SERVER, "443").out


def dropped(chain: str, rule: str) -> Packet:
    """A rule with this text drops it."""
    last = Packet.Chain(name=chain, verdict="drop", rule=rule)
    return Packet(end=Packet.END_DROPPED, chains=[last])


@pytest.mark.parametrize("table", ["inet weave", "inet weave-npc", "ip6 weave-groups"])
@pytest.mark.parametrize(
    ("rule", "words"),
    [
        ('tcp dport 443 drop comment "no pod may go there"', " on purpose: no pod may go there."),
        # A rule may lack a comment, and nft may be unable to list the rule.
        ("tcp dport 443 drop", " by the rule `tcp dport 443 drop`."),
        ("", "."),
    ],
)
def test_why_does_not_advise_to_change_a_rule_of_ours(
    outside: FakeNode, weave: Weave, table: str, rule: str, words: str
) -> None:
    traced(outside, SILENT, sent=dropped(f"{table} c", rule))

    out = weave("why", "shop/web", SERVER, "443").out

    assert f"fails: chain {table} c of this node drops the packet{words}" in out
    assert "This rule belongs to weave-net" in out
    assert "Change the firewall" not in out


@pytest.mark.parametrize("chain", ["ip wall weave", "inet weavers c", "ip weave c"])
def test_why_quotes_a_foreign_rule_with_its_comment(
    outside: FakeNode, weave: Weave, chain: str
) -> None:
    traced(outside, SILENT, sent=dropped(chain, 'drop comment "closed"'))

    out = weave("why", "shop/web", SERVER, "443").out

    assert 'by the rule `drop comment "closed"`.\nChange the firewall that has this chain' in out


@pytest.mark.parametrize(
    ("reply", "failure", "words"),
    [
        (SILENT, "", "The connection fails: egress denied."),
        (ACCEPTED, "", "The connection works, although a network policy denies it."),
        (SILENT, "no memory", "egress denied, but the kernel may lack this policy: no memory"),
    ],
)
def test_why_believes_a_policy_only_as_far_as_the_kernel_agrees(pods, weave, reply, failure, words):
    pods.answers["cni", "GetStatus"].enforces_policy = True
    pods.answers["npc", "GetStatus"] = npc_pb2.GetStatusResponse(ready=not failure, reason=failure)
    denied = npc_pb2.ExplainResponse.Direction(name="egress", allowed=False, text="egress denied")
    pods.answers["npc", "Explain"] = npc_pb2.ExplainResponse(
        source_address=WEB, destination_address=REMOTE, directions=[denied]
    )
    traced(pods, reply, sent=packet(Packet.END_LEFT) if reply == ACCEPTED else Packet())

    done = weave("why", "shop/web", REMOTE, "80")

    assert words in done.out
    assert ("The connection fails" in done.out) is words.startswith("The connection fails")


@pytest.mark.parametrize(
    ("reply", "sent", "words"),
    [
        (NO_PORT, Packet(), "has no free port for another connection"),
        (REFUSED, Packet(), "itself refuses the connection"),
        (SILENT, Packet(interface="veth-web"), "reaches this node."),
        (
            SILENT,
            Packet(interface="veth-web", unseen_chains=["netdev guard in"]),
            "reaches this node: veth-web has the chain netdev guard in",
        ),
        (
            SILENT,
            Packet(end=Packet.END_LEFT, interface="veth-db", unseen_chains=["netdev guard out"]),
            "no answer comes back from TCP 80 of shop/db (10.32.0.3): veth-db has the chain",
        ),
        (
            SILENT,
            Packet(end=Packet.END_LEFT, interface="eth0", destination="192.0.2.9", port=3128),
            "sends the connection of shop/web (10.32.0.2) to port 3128 of 192.0.2.9, which does",
        ),
    ],
)
def test_why_says_where_the_connection_of_a_pod_ends(
    pods: FakeNode,
    weave: Weave,
    reply: Response.Reply.ValueType,
    sent: Packet,
    words: str,
) -> None:
    listener = Listener(protocol="TCP", address="0.0.0.0", port=80)
    views = {DB: view("veth-db"), WEB: view("veth-web", listener)}
    pods.answers["router", "Inspect"] = lambda request: views[request.destination]
    traced(pods, reply, sent=sent)

    done = weave("why", "shop/web", "shop/db", "80")

    assert words in done.out.partition("The connection fails: ")[2]
    assert done.status == 1


def test_why_notices_that_only_small_packets_arrive(pods: FakeNode, weave: Weave) -> None:
    pods.answers["router", "TraceConnection"] = lambda request: Response(
        reply=SILENT if request.size else ACCEPTED, sent=packet(Packet.END_LEFT)
    )

    done = weave("why", "shop/web", REMOTE, "80")

    assert "fails: packets of 1450 bytes get lost on the way to 10.40.0.9" in done.out
    assert done.status == 1


@pytest.mark.parametrize(("largest", "is_lost"), [(1300, False), (1299, True)])
def test_why_sends_packets_as_large_as_the_pod_does(
    pods: FakeNode, weave: Weave, largest: int, *, is_lost: bool
) -> None:
    pods.answers["router", "ListAttachments"].items[1].attachment.mtu = 1300
    pods.answers["router", "TraceConnection"] = lambda request: Response(
        reply=SILENT if request.size > largest else ACCEPTED, sent=packet(Packet.END_LEFT)
    )

    done = weave("why", "shop/web", REMOTE, "80")

    assert ("packets of 1300 bytes get lost" in done.out) is is_lost
    assert done.status == int(is_lost)


def test_full_table_is_a_fault_although_one_connection_works(pods: FakeNode, weave: Weave) -> None:
    found = view("vxlan-6784")
    found.tracked_connections, found.tracking_limit = 262144, 262144
    pods.answers["router", "Inspect"] = found
    traced(pods, ACCEPTED)

    assert "fails: this node tracks 262144" in weave("why", "shop/web", REMOTE, "80").out


def test_host_outside_need_not_answer_pings(outside: FakeNode, weave: Weave) -> None:
    traced(outside, SILENT, sent=packet(Packet.END_LEFT))

    done = weave("why", "shop/web", SERVER)

    assert "Not decided: 203.0.113.7 answers no ping" in done.out
    assert done.status == 0


def test_live_connection_needs_a_pod_of_this_node(pods: FakeNode, weave: Weave) -> None:
    done = weave("why", "--live", OF_N3, "shop/web", "80")

    assert (done.status, "--live needs a pod of this node" in done.err) == (2, True)


def test_live_connection_that_works_outweighs_other_signs(pods: FakeNode, weave: Weave) -> None:
    pods.answers["router", "GetStatus"].problems.add(
        kind="forward-blocked", text="chain ip wall f refuses packets of pods", stops_pods=True
    )
    pods.answers["router", "Inspect"].listeners.add(protocol="TCP", address="0.0.0.0", port=80)
    traced(pods, ACCEPTED, sent=packet(Packet.END_LEFT))

    done = weave("why", "--live", "shop/web", "shop/db", "80")

    assert "note  node         chain ip wall f refuses packets of pods" in done.out
    assert "No fault was found: the connection works." in done.out
    assert done.status == 0


@pytest.mark.parametrize("options", [[], ["--live"]])
def test_connection_is_lost_between_the_nodes(
    pods: FakeNode, weave: Weave, monkeypatch: pytest.MonkeyPatch, options: list[str]
) -> None:
    left = packet(Packet.END_LEFT, "inet weave guard")
    left.source = WEB
    traced(pods, SILENT, sent=left)
    # Also the answer to the question about the pod.
    seen = view("vxlan-6784", Listener(protocol="TCP", address="0.0.0.0", port=80))
    answer = InspectionAnswer(item=item("api", REMOTE), view=seen, tracing=True)
    answer_of_n2(pods, monkeypatch, answer.SerializeToString())
    stream = pods.answers["gossip", "Receive"]
    stream.append(stream[0])

    done = weave("why", *options, "shop/web", REMOTE, "80")

    assert "fails: the packet leaves this node through eth0, but does not reach n2" in done.out
    assert ("accept   inet weave guard" in done.out) == bool(options)


def test_name_stands_for_the_newest_sandbox(pods: FakeNode, weave: Weave) -> None:
    new = item("db", "10.32.0.9")
    new.attachment.key.container_id, new.attachment.generation = "second", 2
    pods.answers["router", "ListAttachments"].items.append(new)

    out = weave("why", "shop/web", "shop/db", "80").out

    assert out.startswith("TCP 80 from shop/web (10.32.0.2) to shop/db (10.32.0.9)")
    assert f"the newest sandbox of shop/db; an older one still has {DB}" in out
