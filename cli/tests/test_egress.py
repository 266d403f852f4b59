"""Egress addresses in `status`, `why` and `kubectl weave`."""

import json
from dataclasses import replace

import pytest

from cli.tests.test_check import world
from cli.tests.test_cluster import cluster
from cli.tests.why_node import WEB, pods
from weave.diagnosis.v1.diagnosis_pb2 import ListSummariesResponse
from weave.router.v1 import router_pb2 as pb
from weave_cli.cluster import check
from weave_cli.cluster.egress import faults
from weave_cli.cluster.status import Summary, with_lags
from weave_cli.diagnosis.egress import Entry, Gateway, Holder
from weave_cli.diagnosis.summary import summary
from weave_client import Node
from weave_client.testing.answers import N2

__all__ = ["cluster", "pods", "world"]

ADDRESS, SERVER = "192.0.2.200", "203.0.113.7"
PEER = pb.EgressPeer(name=N2, nickname="n2")
THROUGH_N2 = pb.EgressGateway(family=4, peer=PEER, address=ADDRESS)
NONE = pb.EgressGateway(family=4, reason=f"no node has {ADDRESS} on a device")
ASKED = "status", "egress", "--node=n1", "--node=n2"


def configure(node, gateway=THROUGH_N2, to=()):
    entry = node.answers["router", "GetStatus"].egress.add(namespace="shop", name="*", to=to)
    entry.addresses.add(address=ADDRESS, holders=[PEER] if gateway.address else [])
    entry.gateways.append(gateway)
    entry.pods.add(name="shop/web", addresses=[WEB])


def view(gateway="n2", **paths):
    found = Gateway(4, gateway, ADDRESS, "", "" if gateway else "a reason", no_address=False)
    listed = [Holder(*each) for each in paths.items()]
    return [Entry("shop/*", [], {ADDRESS: listed}, [found], [])]


def test_status_has_address_gateway_and_pods(node, weave):
    configure(node)

    assert weave("status", "egress").out.splitlines() == [
        "shop/* to all outside the cluster",
        f"  address  {ADDRESS} on n2",
        f"  gateway  IPv4: n2, as {ADDRESS}",
        "  pods     shop/web on this node",
    ]
    [entry] = json.loads(weave("status", "egress", "-ojson").out)["router"]["egress"]
    assert entry["gateways"][0]["address"] == ADDRESS


def test_router_without_the_option_has_no_entry(node, weave):
    assert weave("status", "egress").out == "No pod has an egress address on this node.\n"
    assert "Egress" not in json.loads(weave("report").out)


@pytest.mark.parametrize(
    ("gateway", "status", "said"),
    [
        (THROUGH_N2, 0, f"ok    egress       shop/* leaves as {ADDRESS}; the gateway is n2"),
        (NONE, 1, "fails: shop/* leaves only with an egress address, and has no gateway: no node"),
    ],
)
@pytest.mark.parametrize("destination", [SERVER, "outside"])
def test_why_names_the_gateway_or_its_lack(pods, weave, destination, gateway, status, said):
    configure(pods, gateway)
    seen = pods.answers["router", "Inspect"]
    seen.egress.CopyFrom(pb.EgressChoice(selector="shop/*", gateway=gateway))
    seen.second.refusal = "" if gateway.address else "the route is unreachable"

    done = weave("why", "shop/web", destination)

    assert done.status == status
    assert said in done.out


def test_why_does_not_decide_for_the_outside_by_an_entry_for_some_networks(pods, weave):
    configure(pods, NONE, to=["198.51.100.0/24"])

    done = weave("why", "shop/web", "outside")

    assert done.status == 0
    assert "note  egress       to 198.51.100.0/24: shop/* leaves only with" in done.out


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        ({"n1": view(n2="established"), "n2": view(n2="own")}, []),
        ({"n1": view(n2="pending")}, []),
        ({"n1": view(n2="established", n3="failed")}, []),
        ({"n1": view(""), "n2": view("")}, ["no gateway for IPv4 (a reason) on n1, n2"]),
        ({"n1": view(n1="own"), "n2": view(n2="own")}, [f"{ADDRESS} is on n1, n2"]),
        ({"n1": view("n3", n2="failed"), "n2": view(n2="own")}, ["is not reached from n1"]),
        ({"n1": view(n1="own"), "n2": []}, ["the entry is unknown to n2"]),
        ({"n1": [], "n2": []}, ["the value egress is unknown to n1, n2"]),
    ],
)
def test_faults_follow_from_the_views_of_all_nodes(nodes, expected):
    found = faults(nodes, is_wanted=True)

    assert len(found) == len(expected)
    assert all(part in each for part, each in zip(expected, found, strict=True))


def test_plugin_shows_an_entry_once_and_names_an_old_agent(cluster, node):
    plain = summary(Node(node.run_dir))
    configure(node)
    told = {"n1": summary(Node(node.run_dir)), "n2": plain}
    listed = [ListSummariesResponse(node=name, summary=each) for name, each in told.items()]
    cluster.diagnosis["ListSummaries"] = lambda _: listed

    status, text = cluster.run(*ASKED)

    assert status == 1
    assert f"  gateway  IPv4: n2, as {ADDRESS}\n  pods     shop/web\n" in text
    assert "the entry is unknown to n2" in text
    assert json.loads(cluster.run(*ASKED, "-ojson")[1])["nodes"]["n2"] == []


def test_plugin_finds_no_fault_without_the_option(cluster):
    assert cluster.run(*ASKED) == (0, "No pod has an egress address.\n")


@pytest.mark.parametrize(("gateway", "result"), [("n2", "ok"), ("", "FAIL"), (None, None)])
def test_check_has_a_line_only_if_there_are_entries(world, gateway, result):
    nodes = check.summaries(None)
    for name, each in nodes.items():
        entries = [] if gateway is None else view(gateway)
        nodes[name] = replace(each, egress=entries)

    assert world.check()[1].get("egress") == result


def test_status_names_the_nodes_that_lag():
    versions = {"n1": {"router": 9, "npc": 7}, "n2": {"router": 10, "npc": 7}, "n3": {}}

    found = with_lags({node: Summary([], settings_versions=v) for node, v in versions.items()})

    assert {node: each.problems for node, each in found.items() if each.problems} == {
        "n1": ["router lags behind other nodes: it has version 9 of the value egress, not 10"]
    }
