"""`weave why`: its questions to the services, and its conclusions. Real faults are in tests/lab."""

from __future__ import annotations

import socket

import grpc
import pytest

from cli.tests.command import Weave
from cli.tests.why_node import DB, OF_N3, REMOTE, SERVICE, WEB, Listener, answer_of_n2, item, view
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2 as pb
from weave.router.v1.inspection_pb2 import InspectionAnswer
from weave_client.testing.answers import N3
from weave_client.testing.node import FakeNode


def test_why_sends_the_user_to_the_other_node(pods: FakeNode, weave: Weave) -> None:
    done = weave("why", "shop/web", REMOTE, "80")

    lost = "2 % of the test packets are lost"
    silent = "its router does not answer"
    untried = "no connection could be tried: router: no pod of its own"
    assert done.status == 0
    assert done.out.splitlines() == [
        f"TCP 80 from shop/web ({WEB}) to {REMOTE}",
        "",
        f"ok    source       eth0 is complete, and packets to {REMOTE} leave through vxlan-6784",
        "ok    node         the router's test packets pass",
        "ok    path         packets reach n2 by the vxlan path, 0.4ms, up to 1450 bytes; " + lost,
        f"?     connection   {untried}",
        f"ask   target       {REMOTE} is on n2, and only n2 can examine it: {silent}",
        "",
        "No fault was found on this node.",
        f"Not decided: {untried}.",
        f"Run on n2: `weave why shop/web {REMOTE} 80`.",
    ]


def test_why_says_that_the_path_is_encrypted(pods: FakeNode, weave: Weave) -> None:
    pods.answers["router", "GetStatus"].paths[0].encrypted = True

    assert (
        "packets reach n2 by the wireguard path, encrypted, 0.4ms"
        in weave("why", "shop/web", REMOTE).out
    )


def test_why_knows_a_refusal_of_this_host_by_its_cause(pods, weave):
    cause, text = pb.PATH_CAUSE_REFUSED_HERE, "dropped by inet fw forward"
    path = pods.answers["router", "GetStatus"].paths[0]
    path.state, path.cause, path.last_error = pb.PATH_STATE_FAILED, cause, text

    assert f"packets to and from n2 are {text}" in weave("why", "shop/web", REMOTE).out


def test_why_says_that_the_path_is_in_a_trusted_subnet(pods: FakeNode, weave: Weave) -> None:
    pods.answers["router", "GetStatus"].paths[0].trusted = True

    assert (
        "n2 by the vxlan path, not encrypted (trusted subnet), "
        in weave("why", "shop/web", REMOTE).out
    )


@pytest.mark.parametrize(("device", "status"), [("weave-wg", 0), ("vxlan.calico", 1)])
def test_why_takes_the_device_of_a_path_from_the_router(pods, weave, device, status):
    pods.answers["router", "GetStatus"].paths[0].device = "weave-wg"
    pods.answers["router", "Inspect"] = view(device)

    assert weave("why", "shop/web", REMOTE).status == status


def test_why_blames_no_route_if_the_router_holds_packets_back(pods, weave, monkeypatch):
    answer_of_n2(pods, monkeypatch, InspectionAnswer(item=item("api", REMOTE)).SerializeToString())
    path = pods.answers["router", "GetStatus"].paths[0]
    path.transport, path.not_encrypted_reason = pb.TRANSPORT_BLOCKED, "the peer has no key"
    pods.answers["router", "Inspect"].second.refusal = "there is no route"

    done = weave("why", "shop/web", REMOTE)

    assert "fails: this node sends no packets to n2: the peer has no key." in done.out


@pytest.mark.parametrize(
    ("target", "kind", "is_named"),
    [
        (REMOTE, "not-encrypted", True),
        (OF_N3, "tunnel-blocked", True),
        (REMOTE, "tunnel-blocked", False),
    ],
)
def test_silent_far_router_excuses_only_the_silence_of_tunnels(pods, weave, target, kind, is_named):
    pods.answers["router", "GetStatus"].problems.add(kind=kind, text="our fault", stops_pods=True)

    assert ("fails: our fault" in weave("why", "shop/web", target).out) is is_named


def test_why_names_a_node_that_is_out_of_reach(pods: FakeNode, weave: Weave) -> None:
    done = weave("why", "shop/web", OF_N3)

    assert done.status == 1
    assert "fails: n3 is unreachable: neither its agent nor its tunnel answers." in done.out


@pytest.mark.parametrize(("device", "ports"), [("", "6784"), ("weave-wg", "6785 and 6786")])
def test_why_blames_the_tunnel_if_the_agents_are_connected(
    pods: FakeNode,
    weave: Weave,
    monkeypatch: pytest.MonkeyPatch,
    device: str,
    ports: str,
) -> None:
    answer_of_n2(pods, monkeypatch, InspectionAnswer(item=item("api", REMOTE)).SerializeToString())
    pods.answers["router", "GetStatus"].paths[0].state = pb.PATH_STATE_FAILED
    pods.answers["router", "GetStatus"].paths[0].wireguard_device = device

    done = weave("why", "shop/web", REMOTE)

    assert f"Open UDP {ports} between the two nodes, in both directions." in done.out


@pytest.mark.parametrize(
    ("listener", "words"),
    [
        (Listener(address="::", only_ipv6=True), "only listens on ::"),
        (Listener(address="10.32.0.99"), "only listens on 10.32.0.99"),
        (Listener(address="0.0.0.0", waiting=3, backlog=2), "3 wait"),
        (Listener(address="::"), ""),
        (Listener(address=DB), ""),
    ],
)
def test_why_compares_sockets_with_the_address_of_the_pod(
    pods: FakeNode, weave: Weave, listener: Listener, words: str
) -> None:
    listener.protocol, listener.port = "TCP", 80
    pods.answers["router", "Inspect"] = view("vxlan-6784", listener)

    done = weave("why", REMOTE, "shop/db", "80")

    assert done.status == int(bool(words))
    assert words in done.out


def test_why_notices_that_no_connection_can_be_tracked(pods: FakeNode, weave: Weave) -> None:
    found = view("vxlan-6784")
    found.tracked_connections, found.tracking_limit = 262100, 262144
    pods.answers["router", "Inspect"] = found

    done = weave("why", "shop/web", REMOTE, "80")

    assert done.status == 1
    assert "this node tracks 262100 connections and cannot track more than 262144" in done.out


def test_why_ignores_what_other_pods_lost(pods: FakeNode, weave: Weave) -> None:
    lost = pb.CheckResponse.Difference(
        kind="neighbour", expected="forwarding entry to 10.99.0.3", found="missing"
    )
    pods.answers["router", "Check"] = pb.CheckResponse(differences=[lost])

    assert weave("why", "shop/web", REMOTE).status == 0


def test_why_works_without_a_look_into_the_sandbox(pods: FakeNode, weave: Weave) -> None:
    pods.fail("router", "Inspect", grpc.StatusCode.UNAVAILABLE, "no thread can start")

    done = weave("why", "shop/web", REMOTE)

    assert done.status == 0
    assert "?     source       the router cannot look into the sandbox" in done.out


def test_why_prints_no_control_characters_of_a_pod(pods: FakeNode, weave: Weave) -> None:
    pods.answers["router", "Inspect"] = view("vxlan-6784", chains=["ip \x1b[2Jnat PREROUTING"])

    done = weave("why", REMOTE, "shop/db", "80")

    assert "ip ?[2Jnat PREROUTING" in done.out
    assert "\x1b" not in done.out


@pytest.mark.parametrize(
    "answer",
    [
        b"\xff",
        InspectionAnswer(
            item=item("api", REMOTE),
            view=view("vxlan-6784", Listener(protocol="TCP", address="all", port=80)),
        ).SerializeToString(),
    ],
    ids=["no message", "a socket without an address"],
)
def test_why_ignores_invalid_answers_of_other_nodes(
    pods: FakeNode, weave: Weave, monkeypatch: pytest.MonkeyPatch, answer: bytes
) -> None:
    answer_of_n2(pods, monkeypatch, answer)

    done = weave("why", "shop/web", REMOTE, "80")

    assert f"{REMOTE} is on n2, and only n2 can examine it" in done.out


def test_why_notices_that_a_sandbox_of_another_node_has_ended(
    pods: FakeNode, weave: Weave, monkeypatch: pytest.MonkeyPatch
) -> None:
    dead = item("api", REMOTE)
    dead.sandbox_exists = False
    answer = InspectionAnswer(item=dead, problem="network namespace /run/netns/a does not exist")
    answer_of_n2(pods, monkeypatch, answer.SerializeToString())

    done = weave("why", "shop/web", REMOTE, "80")

    assert done.status == 1
    assert f"the sandbox of shop/api ({REMOTE}) is gone" in done.out


def test_why_reports_a_pod_that_no_node_has(pods: FakeNode, weave: Weave) -> None:
    pods.answers["cni", "GetStatus"].enforces_policy = True
    pods.answers["npc", "GetStatus"] = npc_pb2.GetStatusResponse(ready=True)
    pods.fail("npc", "Explain", grpc.StatusCode.NOT_FOUND, "there is no running pod shop/old")

    done = weave("why", "shop/web", "shop/old", "80")

    assert done.status == 2
    assert "there is no running pod shop/old; a pod with hostNetwork has" in done.err


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (["shop/web", "shop/db", "http"], "'http' is not a port"),
        (["shop/web", "shop"], "'shop' is neither namespace/pod nor an address"),
        (
            ["shop/web", "shop/else"],
            "found no pod shop/else; no answer came from the router of n2, n3",
        ),
        (["shop/web", "shop/else"], "check its name, or use its address"),
        (["shop/web", "fd00::1"], "have no address family in common"),
        ([REMOTE, OF_N3], "neither end is on this node: run the command on n2"),
    ],
)
def test_why_refuses_a_question_that_it_cannot_answer(
    pods: FakeNode, weave: Weave, words: list[str], error: str
) -> None:
    done = weave("why", *words)

    assert (done.status, done.out) == (2, "")
    assert error in done.err


@pytest.mark.slow
def test_why_without_the_router_reads_no_kernel_but_that_of_a_node(
    pods: FakeNode, weave: Weave
) -> None:
    pods.down("router")

    done = weave("why", "shop/web", N3)

    assert done.status == 2
    assert "router does not answer" in done.err
    assert "the kernel alone gives no answer" in done.err


def test_why_without_rights_opens_no_connection_that_npc_would_record(
    pods: FakeNode, weave: Weave, monkeypatch: pytest.MonkeyPatch
) -> None:
    unseen = view("veth-db")
    unseen.ClearField("first")
    pods.answers["router", "Inspect"] = unseen
    dialled = []
    monkeypatch.setattr(socket.socket, "connect", lambda _, address: dialled.append(address))

    done = weave("why", "shop/web", "shop/db", "80")

    assert (DB, 80) not in dialled
    assert "the command may not enter shop/db" in done.out
    assert "the connection works" not in done.out


def test_why_examines_the_pod_behind_a_service(pods: FakeNode, weave: Weave) -> None:
    pods.answers["router", "Inspect"] = view("veth-db")
    pods.answers["router", "Translate"] = pb.TranslateResponse(
        address=DB, port=8080, chain="ip nat KUBE-SEP-A"
    )

    done = weave("why", "shop/web", SERVICE, "80")

    lines = done.out.splitlines()
    assert lines[0] == f"TCP 80 from shop/web ({WEB}) to {SERVICE}"
    leads = f"chain ip nat KUBE-SEP-A leads TCP 80 of {SERVICE} to port 8080 of shop/db ({DB})"
    assert f"ok    service      {leads}" in lines
    asked = [request.destination for _, rpc, request in pods.requests if rpc == "Inspect"]
    assert asked == [DB, SERVICE, WEB]


@pytest.mark.parametrize(
    ("refused_by", "cause"),
    [
        ("ip filter KUBE-SERVICES", "no pod is behind"),
        ("ip kube-proxy reject-chain", "no pod is behind"),
        ("ip kube-proxy cluster-ips-check", "no Service has"),
    ],
)
def test_why_says_what_a_service_lacks(
    pods: FakeNode, weave: Weave, refused_by: str, cause: str
) -> None:
    pods.answers["router", "Translate"] = pb.TranslateResponse(
        address=SERVICE, port=80, refused_by=refused_by
    )

    done = weave("why", "shop/web", SERVICE, "80")

    assert f"The connection fails: {cause} TCP 80 of {SERVICE}" in done.out
    assert done.status == 1


def test_why_admits_that_a_translation_is_unknown(pods: FakeNode, weave: Weave) -> None:
    pods.fail("router", "Translate", grpc.StatusCode.UNAVAILABLE, "ask again")

    done = weave("why", "shop/web", SERVICE, "80")

    assert "?     service      it is unknown whether" in done.out
    assert "If it is a Service, ask for a pod behind it." in done.out
    assert done.status == 0


@pytest.mark.parametrize("ends", [("shop/web", "shop/red"), ("shop/red", "shop/web")])
def test_why_names_the_isolated_subnet(pods: FakeNode, weave: Weave, ends) -> None:
    for name, address in (("red", "10.33.1.2"), ("rose", "10.33.1.3")):
        member = item(name, address)
        member.attachment.key.network = "weave-attach.net1.10.33.1.0-24"
        pods.answers["router", "ListAttachments"].items.append(member)

    done = weave("why", *ends)

    reason = f"shop/red (10.33.1.2) is in the isolated subnet 10.33.1.0/24, and shop/web ({WEB})"
    assert f"The connection fails: {reason} is not." in done.out
    assert "isolated" not in weave("why", "shop/red", "shop/rose").out
    assert "isolated" not in weave("why", "shop/red", "outside").out


def test_why_says_that_a_plain_host_is_closed_to_other_networks(pods, weave) -> None:
    status = pods.answers["router", "GetStatus"]
    assert "published port" not in weave("why", "192.0.2.7", "shop/web").out
    status.published_only = True
    status.non_masquerade_cidrs.append("198.18.0.0/15")

    assert "only through a published port" in weave("why", "192.0.2.7", "shop/web").out
    assert "published port" not in weave("why", "198.18.0.7", "shop/web").out
    assert "published port" not in weave("why", "shop/web", "192.0.2.7").out


def test_why_says_that_the_pod_cidr_hides_a_machine(pods: FakeNode, weave: Weave) -> None:
    done = weave("why", "shop/web", "10.32.7.7")

    assert "If a machine has this address, the pod CIDR 10.32.0.0/12 hides it" in done.out


def test_why_names_the_address_to_allow_behind_a_service(pods: FakeNode, weave: Weave) -> None:
    pods.answers["cni", "GetStatus"].enforces_policy = True
    pods.answers["npc", "GetStatus"] = npc_pb2.GetStatusResponse(ready=True)
    pods.answers["router", "Translate"] = pb.TranslateResponse(address="192.0.2.9", port=6443)
    told = npc_pb2.ExplainResponse(source_address=WEB, destination_address=SERVICE)
    told.directions.add(name="egress", text="egress denied", nearest=f"it allows {SERVICE}/32")
    pods.answers["npc", "Explain"] = told

    done = weave("why", "shop/web", SERVICE, "443")

    assert f"an ipBlock with {SERVICE} matches nothing. Allow TCP 6443 to 192.0.2.9" in done.out
    assert "nearest" not in done.out


@pytest.mark.parametrize(
    ("destination", "denial", "line"),
    [
        ("shop/db", npc_pb2.DENIAL_NO_RULE, "shop/web shop/db 80"),
        ("192.0.2.9", npc_pb2.DENIAL_NO_RULE, "shop/web 192.0.2.9 80"),
        (SERVICE, npc_pb2.DENIAL_NO_RULE, "shop/web shop/db 8080"),
        ("outside", npc_pb2.DENIAL_NO_RULE, ""),
        ("shop/db", npc_pb2.DENIAL_DENY_RULE, ""),
    ],
)
def test_why_prints_the_command_for_a_missing_rule(pods, weave, destination, denial, line):
    pods.answers["cni", "GetStatus"].enforces_policy = True
    pods.answers["npc", "GetStatus"] = npc_pb2.GetStatusResponse(ready=True)
    address, port = (DB, 8080) if destination == SERVICE else ("192.0.2.9", 80)
    pods.answers["router", "Translate"] = pb.TranslateResponse(address=address, port=port)
    pods.answers["npc", "Explain"] = told = npc_pb2.ExplainResponse(source_address=WEB)
    told.destination_address = {"shop/db": DB, "outside": "198.51.100.1"}.get(
        destination, destination
    )
    told.directions.add(name="egress", text="egress denied", denial=denial)

    done = weave("why", "shop/web", destination, "80")

    assert done.status == 1
    assert done.out.partition("  kubectl weave policy allow ")[2].strip() == line
