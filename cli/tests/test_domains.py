"""Domain names in `explain`, `why`, `flows` and `policy staged`, also through `kubectl weave`."""

import json

import grpc
import pytest

from cli.tests.test_cluster import agent_with_node, cluster, failing, item, pod
from cli.tests.why_node import WEB, pods
from weave.diagnosis.v1.diagnosis_pb2 import WhyRequest
from weave.npc.v1 import npc_pb2
from weave.npc.v1 import npc_pb2 as pb
from weave.router.v1 import router_pb2
from weave_cli.cluster import names
from weave_cli.console.failure import Unusable
from weave_cli.diagnosis.why import far

__all__ = ["cluster", "pods"]

NAME, SERVER = "www.example.org", "192.0.2.77"
HOSTILE = "a\x1b[2J\nb\u202e.example"
NO_DNS = pb.ExplainResponse.Note(
    text="shop/web may reach no resolver", advice="Allow it", stops=True
)


def explained(address="", *notes):
    egress = pb.ExplainResponse.Direction(name="egress", allowed=True, text="egress allowed")
    return pb.ExplainResponse(
        allowed=True,
        directions=[egress],
        source_address=WEB,
        destination_address=address,
        domain=NAME,
        notes=notes,
    )


def staged(*rows, left_out=0):
    listed = [
        pb.ListDropsResponse.Destination(**row, protocol="TCP", port=443, connections=2)
        for row in rows
    ]
    policy = pb.ListDropsResponse.Staged(policy="P", destinations=listed, left_out=left_out)
    return pb.ListDropsResponse(staged=[policy])


def asked(node, method):
    return [request for _, name, request in node.requests if name == method]


@pytest.fixture
def named(pods, monkeypatch):
    """No other node has a container with the name."""
    monkeypatch.setattr(far, "find", lambda *_: ([], set()))
    pods.answers["cni", "GetStatus"].enforces_policy = True
    pods.answers["npc", "GetStatus"] = pb.GetStatusResponse(ready=True)
    pods.answers["router", "Translate"] = router_pb2.TranslateResponse(address=SERVER, port=443)
    return pods


def test_explain_fails_if_the_pod_cannot_use_an_allowed_name(node, weave):
    node.answers["npc", "Explain"] = explained("", NO_DNS)

    done = weave("policy", "explain", "shop/web", NAME, "443")

    assert done.status == 1
    assert done.out.splitlines()[-1] == "  BUT: shop/web may reach no resolver. Allow it"


def test_why_tries_the_address_that_the_pod_has_looked_up(named, weave):
    named.answers["npc", "Explain"] = explained(SERVER)

    done = weave("why", "shop/web", NAME, "443")

    assert done.out.startswith(f"TCP 443 from shop/web ({WEB}) to {NAME} ({SERVER})\n")
    assert asked(named, "Explain")[0].destination == NAME
    assert asked(named, "TraceConnection")[0].address == SERVER


@pytest.mark.parametrize(
    ("notes", "status", "end"),
    [
        ((), 0, "Not decided: no connection was tried"),
        ((NO_DNS,), 1, "fails: shop/web may reach no"),
    ],
)
def test_why_sends_nothing_without_an_address(named, weave, notes, status, end):
    named.answers["npc", "Explain"] = explained("", *notes)

    done = weave("why", "shop/web", NAME, "443")

    assert done.status == status
    assert end in done.out
    assert not asked(named, "TraceConnection") + asked(named, "Translate")


def test_why_takes_a_container_before_a_domain(named, weave):
    workload = named.answers["router", "ListAttachments"].items[2].attachment.workload
    workload.namespace, workload.name = "", NAME

    weave("why", "shop/web", NAME, "443")

    assert asked(named, "Explain")[0].destination == "10.32.0.3"


def test_why_asks_for_an_address_on_a_node_without_npc(named, weave):
    named.answers["cni", "GetStatus"].enforces_policy = False

    done = weave("why", "shop/web", NAME, "443")

    assert done.status == 2
    assert "give its address, because this node has no npc" in done.err


def test_why_names_an_npc_that_knows_no_domains(named, weave):
    named.fail("npc", "Explain", grpc.StatusCode.INVALID_ARGUMENT, "it is neither")

    done = weave("why", "shop/web", NAME, "443")

    assert done.status == 2
    assert f"npc does not answer for the domain name {NAME}" in done.err


def test_flows_have_the_name_beside_the_address_and_in_json_only_if_it_is_known(node, weave):
    end = pb.Flow.End(address=SERVER, port=443, domain=NAME)
    node.answers["npc", "ListFlows"].flows[0].destination.CopyFrom(end)

    text, first = weave("flows").out, json.loads(weave("flows", "-ojson").out.splitlines()[0])

    assert f" {NAME} ({SERVER}):443 " in text
    assert first["destination"]["domain"] == NAME
    assert "domain" not in first["source"]


@pytest.mark.parametrize("words", ["flows", "policy drops", "policy staged"])
def test_name_adds_no_line_and_no_escape(node, weave, words):
    node.answers["npc", "ListFlows"].flows[0].destination.CopyFrom(pb.Flow.End(domain=HOSTILE))
    node.answers["npc", "ListDrops"] = staged({"domain": HOSTILE})
    node.answers["npc", "ListDrops"].latest.add(connection=HOSTILE)

    assert "a?[2J?b?.example" in weave(*words.split()).out


def test_staged_lists_names_first_and_by_their_domain(node, weave):
    rows = {"other": SERVER}, {"domain": "a.org"}, {"domain": "b.com"}, {"domain": "x.a.org"}
    node.answers["npc", "ListDrops"] = staged(*rows, left_out=3)

    lines = weave("policy", "staged").out.splitlines()

    assert [line.split()[0] for line in lines[2:]] == [
        "b.com",
        "a.org",
        "x.a.org",
        f"({SERVER})",
        "3",
    ]


def test_staged_of_a_cluster_is_the_sum_and_names_a_failing_agent(cluster, node):
    cluster.objects += agent_with_node(5)
    node.answers["npc", "ListDrops"] = staged({"domain": NAME})
    cluster.reach = failing("a2", "npc does not answer")

    status, text = cluster.run("policy", "staged")

    assert status == 2
    assert text.splitlines()[2].split() == [NAME, "443/TCP", "4"]
    assert "n2: npc does not answer" in text


@pytest.mark.parametrize(
    ("word", "passed"),
    [(NAME, NAME), ("web.v1", "shop/web.v1"), ("web.v1.", "web.v1."), ("n.example", "n.example")],
)
@pytest.mark.parametrize("verb", ["why", "policy explain"])
def test_plugin_takes_objects_before_domains(cluster, verb, word, passed):
    cluster.objects += [pod("web.v1", "n1"), item("Node", "n.example")]

    cluster.run(*verb.split(), "-n", "shop", "web", word, "443")

    [(agent, *_, request)] = cluster.asked
    kind = WhyRequest if verb == "why" else npc_pb2.ExplainRequest
    assert (agent, kind.FromString(request).destination) == ("a2", passed)


def test_plugin_needs_no_list_of_objects_for_a_name_with_a_final_dot(cluster, monkeypatch):
    def refuse(_):
        raise Unusable("it is forbidden")

    monkeypatch.setattr(names, "own_namespace", refuse)

    refused, asked = (cluster.run("why", "shop/web", each, "443") for each in (NAME, f"{NAME}."))

    assert refused[1].endswith(f"forbidden; if {NAME} is a domain name, end it with a dot\n")
    assert asked[0] == 0


@pytest.mark.parametrize("ends", [f"{NAME} web", "web 10.0.0.300"])
def test_plugin_takes_no_source_and_no_wrong_address_for_a_domain(cluster, ends):
    status, text = cluster.run("why", "-n", "shop", *ends.split())

    assert (status, cluster.asked) == (2, [])
    assert "found no" in text
