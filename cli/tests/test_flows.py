"""`weave flows`: its requests and its output."""

from __future__ import annotations

import json
from collections.abc import Iterator

import grpc
import pytest

from cli.tests.command import Weave
from weave.npc.v1 import npc_pb2
from weave_client.testing.node import FakeNode

POLICY = "egress allowed by rule 1 of NetworkPolicy shop/web"


def test_flows_are_aligned_below_their_titles(weave: Weave) -> None:
    title, line = weave("flows").out.splitlines()

    cells = {
        "STATE": "open",
        "COUNT": "2",
        "BYTES": "-",
        "DIRECTION": "egress",
        "PROTOCOL": "TCP",
        "FROM": "shop/web",
        "TO": "shop/db:5432",
        "SERVICE": "10.96.0.10:80",
        "POLICY": POLICY,
    }
    assert title.split() == ["TIME", *cells]
    for name, cell in cells.items():
        assert line[title.index(f" {name}") + 1 :].startswith(cell)


@pytest.mark.parametrize(
    ("size", "reason", "shown"),
    [
        (999, "it is off", "999B"),
        (1_500, "it is off", "1.5kB"),
        (999_999, "it is off", "1.0MB"),
        (12_000_000_000, "it is off", "12.0GB"),
        # Packets on the fast path are not counted.
        (1_500, "", "-"),
    ],
)
def test_bytes_are_shown_if_all_are_counted(
    node: FakeNode, weave: Weave, size: int, reason: str, shown: str
) -> None:
    node.answers["npc", "ListFlows"].flows[0].bytes = size
    node.answers["router", "GetStatus"].fast_path.reason = reason

    assert weave("flows").out.splitlines()[1].split()[3] == shown


@pytest.mark.parametrize(
    ("size", "reason", "cause"),
    [(9, "", "fast path"), (0, "", "fast path"), (0, "off", "nf_conntrack_acct=1"), (9, "off", "")],
)
def test_missing_bytes_have_a_reason(node, weave, size, reason, cause):
    node.answers["npc", "ListFlows"].flows[0].bytes = size
    node.answers["router", "GetStatus"].fast_path.reason = reason

    said = weave("flows").err

    assert cause in said
    assert bool(said) == bool(cause)


def test_ipv6_address_without_a_name_is_in_brackets(node: FakeNode, weave: Weave) -> None:
    [flow] = node.answers["npc", "ListFlows"].flows
    flow.destination.CopyFrom(npc_pb2.Flow.End(address="fd00::1", port=80))

    assert "  [fd00::1]:80  " in weave("flows").out


def test_options_go_into_the_request(node: FakeNode, weave: Weave) -> None:
    weave("flows", "--pod", "shop/db", "--dropped")

    assert node.requests[0][2] == npc_pb2.ListFlowsRequest(pod="shop/db", blocked=True)


def test_json_has_one_object_on_each_line(weave: Weave) -> None:
    flow = json.loads(weave("flows", "-o", "json").out)

    assert flow["source"].items() >= {"name": "shop/web", "address": "10.32.0.2", "port": 0}.items()
    assert (flow["time"], flow["state"], flow["reasons"]) == (None, "open", [POLICY])


def test_follow_prints_new_connections_until_npc_refuses(node: FakeNode, weave: Weave) -> None:
    messages = node.answers["npc", "WatchFlows"]

    def once() -> Iterator[npc_pb2.WatchFlowsResponse]:
        yield from messages * 2
        node.fail("npc", "WatchFlows", grpc.StatusCode.RESOURCE_EXHAUSTED, "too many callers")

    node.answers["npc", "WatchFlows"] = once()

    done = weave("flows", "--follow")

    assert done.out.count("TIME") == 1
    assert done.out.count(" new ") == 2
    assert done.err.splitlines() == [
        "7 more connections are not listed",
        "7 more connections are not listed",
        "ERROR: npc: too many callers",
    ]


def test_follow_says_what_npc_waits_for(node: FakeNode, weave: Weave) -> None:
    waits = "waiting for the API server to list pods"
    node.answers["npc", "GetStatus"] = npc_pb2.GetStatusResponse(reason=waits)
    node.fail("npc", "WatchFlows", grpc.StatusCode.RESOURCE_EXHAUSTED, "too many callers")

    done = weave("flows", "--follow")

    assert done.err.splitlines()[0] == f"npc is not ready: {waits}"


def test_node_without_npc_is_named_as_the_cause(node: FakeNode, weave: Weave) -> None:
    node.down("npc")

    done = weave("flows")

    assert done.status == 1
    assert done.err.startswith("ERROR: this node has no npc")


@pytest.mark.parametrize("options", [(), ("--follow",)])
def test_stopped_npc_is_named_as_down(
    node: FakeNode, weave: Weave, options: tuple[str, ...]
) -> None:
    node.answers["cni", "GetStatus"].enforces_policy = True
    node.down("npc")

    done = weave("flows", *options)

    assert done.status == 1
    assert "npc does not answer" in done.err


NO_RULE = "egress denied: NetworkPolicy shop/web selects the source, and no rule allows it"


@pytest.fixture
def dropped(node: FakeNode) -> npc_pb2.Flow:
    """The only flow, from shop/web to shop/db."""
    [flow] = node.answers["npc", "ListFlows"].flows
    flow.state, flow.reasons[:] = npc_pb2.FLOW_STATE_BLOCKED, [NO_RULE]
    flow.verdict, flow.lacks_rule = "denied", True
    for end, name in ((flow.source, "web"), (flow.destination, "db")):
        end.kind, end.namespace, end.object_name = "pod", "shop", name
    flow.ClearField("service")
    return flow


@pytest.mark.usefixtures("dropped")
def test_remedy_of_a_blocked_call_is_not_in_the_table(weave):
    done = weave("flows", "--dropped", "-A")

    assert done.out.splitlines()[1].endswith(NO_RULE)
    assert done.err.splitlines()[1:] == ["  kubectl weave policy allow shop/web shop/db 5432"]


def test_deny_rule_of_the_other_end_is_named_and_has_no_remedy(weave, dropped):
    deny = "ingress denied by rule 1 of ClusterNetworkPolicy admin"
    dropped.reasons.append(deny)
    dropped.lacks_rule = False

    done = weave("flows", "--dropped")

    assert (done.out.splitlines()[1].endswith(f"{NO_RULE}; {deny}"), done.err) == (True, "")


@pytest.mark.parametrize(
    "cause", ["allowed now", "no pod was known", "Service shop/db had no", "late answer"]
)
def test_call_that_needs_no_rule_has_its_cause_and_no_remedy(weave, dropped, cause):
    if cause == "allowed now":
        dropped.verdict = "allowed"
    elif cause == "late answer":
        dropped.late_answer = True
    elif cause == "no pod was known":
        dropped.destination.name, dropped.destination.kind = "", "unknown"
    else:
        dropped.destination.CopyFrom(npc_pb2.Flow.End(address="10.96.0.7", port=80))
        dropped.service.CopyFrom(npc_pb2.Flow.End(name="shop/db", address="10.96.0.7", port=80))

    done = weave("flows", "--dropped")

    assert (cause in done.out, NO_RULE in done.out, done.err) == (True, False, "")
    assert cause in json.loads(weave("flows", "--dropped", "-ojson").out)["excuse"]
