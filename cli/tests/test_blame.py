"""A blocked connection is blamed on a policy only if a rule would have helped."""

import argparse
import datetime as dt
import json
from dataclasses import replace

import grpc
import pytest

from cli.tests.messages import record_message
from cli.tests.test_cluster import cluster, item
from cli.tests.test_dry_run import POLICY
from weave.npc.v1 import npc_pb2
from weave_cli.console.failure import Unusable
from weave_cli.policies.record import blame, listing
from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import join
from weave_cli.sources.kubectl import Kubectl
from weave_client import Edge, Party, Record

__all__ = ["cluster"]

NOW = dt.datetime(2027, 1, 5, 12, tzinfo=dt.UTC)
HOUR = dt.timedelta(hours=1)
WEB, DB = (Party("pod", "shop", name, "Deployment", {"app": name}) for name in ("web", "db"))
CLUSTER_IP = Party("outside", address="10.96.0.7")
DENIED = "egress denied: NetworkPolicy shop/web selects the source, and no rule allows it"
DENY_RULE = "ingress denied by rule 1 of ClusterNetworkPolicy admin"
ALLOW = "  kubectl weave policy allow "
SERVICE = {
    "metadata": {"namespace": "shop", "name": "db"},
    "spec": {"clusterIPs": ["10.96.0.7"], "ports": [{"port": 80}]},
}


def blocked(source, destination, port=80, protocol="TCP", **fields):
    fields = {"blocked": 1, "is_allowed": False, "reasons": (DENIED,)} | fields
    fields.setdefault("lacks_rule", fields["reasons"] == (DENIED,))
    return Edge(source, destination, "local", protocol, port, NOW, **fields)


def passed(source, destination, port=80, **fields):
    fields = {"blocked": 0, "answered": 1, "is_allowed": True, "reasons": ()} | fields
    return blocked(source, destination, port, **fields)


def record(*edges, node="n1", **fields):
    return replace(Record(node, NOW - HOUR, NOW, ("*",), edges), **fields)


def excuses(*edges, services=()):
    facts = Facts()
    for each in services:
        facts.add_service(each)
    return [link.excuse for link in blame.excused(join([record(*edges)]), facts).links]


def test_call_that_still_has_a_cluster_ip_names_the_service():
    found = excuses(blocked(WEB, CLUSTER_IP, 0, ""), blocked(WEB, CLUSTER_IP), services=[SERVICE])

    assert found == [
        "Service shop/db answers only on its ports",
        "Service shop/db had no ready pod, or no port 80",
    ]


def test_without_facts_an_address_that_has_led_to_a_pod_is_a_service():
    found = excuses(passed(WEB, DB, via="10.96.0.7"), blocked(WEB, CLUSTER_IP))

    assert found == ["", "Service 10.96.0.7 had no ready pod, or no port 80"]


def test_call_that_policies_deny_has_no_excuse():
    ends = DB, Party("outside", address="192.0.2.7"), Party("other")

    assert excuses(*(blocked(WEB, end) for end in ends), services=[SERVICE]) == ["", "", ""]


def test_call_that_policies_allow_now_is_excused():
    assert excuses(passed(WEB, DB, blocked=2)) == [blame.ALLOWED_NOW]


def test_canary_that_is_still_denied_is_not_excused_by_the_other_pods():
    canary = replace(WEB, labels={"app": "canary"})

    assert excuses(replace(blocked(canary, DB), last=NOW - HOUR), passed(WEB, DB)) == [""]


def test_datagram_back_to_a_port_of_a_client_is_a_late_answer():
    late, question = blocked(DB, WEB, 34753, "UDP"), passed(WEB, DB, 53, protocol="UDP")

    assert (excuses(late, question), excuses(late)) == ([blame.LATE_ANSWER, ""], [""])


def test_verdict_for_some_pods_says_so_and_breaks_a_dry_run():
    some = passed(WEB, DB, is_allowed=False, is_partial=True, reasons=(DENIED,))
    gaining = blocked(replace(WEB, labels={}), DB, is_allowed=True, reasons=())
    losing = replace(some, is_partial=False, last=NOW - HOUR)

    for joined in (join([record(some)]), join([record(gaining, losing)])):
        [link], lines = joined.links, list(listing.outcomes(joined, 9))
        assert (link.is_allowed, link.is_partial) == (None, True)
        assert lines[0].startswith("this would have blocked up to 1 connection from shop/web")
        assert lines[1:] == [f"    then: for some pods: {DENIED}"]


def test_time_of_a_call_that_worked_is_not_that_of_a_blocked_one():
    earlier = replace(blocked(WEB, DB), direction="ingress", last=NOW - HOUR)
    records = record(earlier, passed(WEB, DB)), record(passed(WEB, DB, blocked=1))

    assert [join([each]).links[0].last_blocked for each in records] == [NOW - HOUR, None]


def test_unknown_pod_is_excused_but_not_the_sum_of_a_full_record():
    unknown = Party("unknown")
    edges = blocked(WEB, unknown), blocked(unknown, DB), blocked(unknown, Party("other"))

    assert excuses(*edges) == [blame.NO_POD, blame.NO_POD, ""]


def named(domain, address="192.0.2.7"):
    return Party("outside", address=address, domain=domain)


def by_name(*edges):
    return {link.destination.domain: link.connections for link in join([record(*edges)]).links}


def test_each_name_of_an_address_keeps_its_connections():
    edges = (passed(WEB, named(e), answered=n) for e, n in (("a.test", 3), ("b.test", 2), ("", 1)))

    assert by_name(*edges) == {"a.test": 3, "b.test": 2, "": 1}


@pytest.mark.parametrize(("still_open", "total"), [(1, 3), (5, 5)])
def test_connection_that_outlives_its_name_is_counted_once(still_open, total):
    later = passed(WEB, named(""), answered=0, open=still_open)

    assert by_name(passed(WEB, named("a.test"), answered=3, open=1), later) == {"a.test": total}


@pytest.fixture
def plugin(cluster, node, monkeypatch):
    """Runs a command for n1, which gives this answer."""
    api = {"endpoints": [{"addresses": ["192.0.2.2"]}], "ports": [{"port": 6443}]}
    monkeypatch.setattr(Kubectl, "run", lambda *_, **__: json.dumps(api))
    cluster.objects += [
        item("Service", "redis", clusterIPs=["10.96.0.7"]),
        item("Service", "kubernetes", "default", clusterIPs=["10.96.0.1"]),
    ]

    def run(words, answer):
        if isinstance(answer, Record):
            told = npc_pb2.ReadRecordResponse(record=record_message(answer))
            node.answers["npc", "ReadRecord"] = told
        else:
            node.answers["npc", "DryRun"] = node.answers["npc", "ListFlows"] = answer
        status, said = cluster.run("--node=n1", *words.split())
        return status, [" ".join(e.split()) if e[0] != " " else e for e in said.splitlines()]

    return run


def offered(lines):
    return [line.removeprefix(ALLOW) for line in lines if line.startswith(ALLOW)]


def test_recorded_drops_have_a_remedy_or_come_last_with_their_cause(plugin):
    edges = (
        blocked(DB, CLUSTER_IP),
        blocked(WEB, DB, 53, "UDP"),
        blocked(WEB, DB, 22, reasons=(DENIED, DENY_RULE)),
        *(blocked(WEB, named("git.test", f"192.0.2.{n}"), 443) for n in (7, 8)),
    )

    status, lines = plugin("flows --since=1h --dropped", record(*edges))

    assert status == 0
    assert lines[3].startswith("shop/web git.test (2 addresses):443 - 2 -")
    assert lines[4].endswith("Service shop/redis had no ready pod, or no port 80")
    assert DENIED not in lines[4]
    assert offered(lines) == ["shop/web shop/db 53/UDP", "shop/web git.test 443"]


def test_port_scan_leaves_room_for_the_remedies_of_others(plugin):
    scan = [blocked(DB, WEB, port) for port in range(1, 200)]

    _, lines = plugin("flows --since=1h --dropped", record(*scan, blocked(WEB, DB)))

    assert len(offered(lines)) == 11
    assert "shop/web shop/db 80" in offered(lines)
    assert sum("too many" in line for line in lines) == 1


def test_user_who_may_not_list_services_gets_the_listing(plugin, monkeypatch):
    listed = Kubectl.objects

    def objects(kubectl, kind, *words, **options):
        if kind == "services":
            raise Unusable("services is forbidden")
        return listed(kubectl, kind, *words, **options)

    monkeypatch.setattr(Kubectl, "objects", objects)

    status, lines = plugin("flows --since=1h --dropped", record(blocked(WEB, CLUSTER_IP)))

    assert (status, lines[1].split()[1]) == (0, "10.96.0.7:80")
    assert any(line.endswith("missing rule: services is forbidden") for line in lines)


def test_table_names_the_api_server_and_leaves_probes_out(plugin):
    n1, n2 = (Party("node", name=f"n{n}", address=f"192.0.2.{n}") for n in (1, 2))
    calls = passed(WEB, n1, 6443, via="10.96.0.1"), passed(WEB, n2, 6443), passed(WEB, n2, 10250)
    told = record(*calls, passed(n1, WEB), passed(n2, WEB))

    _, lines = plugin("flows --since=1h", told)

    assert [line.partition(" - ")[0] for line in lines[1:4]] == [
        "shop/web API server:6443 2",
        "shop/web node n2:10250 1",
        "node n2 shop/web:80 1",
    ]
    assert lines[5].startswith("note: left out 1 row from a pod's own node")
    assert any(e.startswith("node n1 ") for e in plugin("flows --since=1h --pod=shop/web", told)[1])
    assert sum(e.startswith("{") for e in plugin("flows --since=1h -ojson", told)[1]) == 5


def test_all_namespaces_override_one(plugin, cluster):
    assert plugin("flows --since=1h -n shop -A", record())[0] == 0
    assert npc_pb2.ReadRecordRequest.FromString(cluster.asked[0].request).namespace == ""


def live(source, destination, address, kind="outside"):
    def end(name, address, port):
        found = "node" if name.startswith("node ") else "pod" if name else kind
        namespace, _, own = name.removeprefix("node ").rpartition("/")
        who = {"kind": found, "namespace": namespace, "object_name": own}
        return {"name": name, "address": address, "port": port} | who

    flow = {"state": "FLOW_STATE_BLOCKED", "connections": 1, "direction": "egress"}
    flow |= {"protocol": "TCP", "reasons": [DENIED], "lacks_rule": True}
    ends = {"source": end(source, "10.32.0.2", 0), "destination": end(destination, address, 80)}
    return npc_pb2.Flow(**flow, **ends)


LIVE = npc_pb2.ListFlowsResponse(
    flows=[
        live("shop/web-5d8f6bc7d-x2x9p", "", "10.96.0.7"),
        live("shop/web-5d8f6bc7d-x2x9p", "", "10.32.0.9", "unknown"),
        live("shop/web-5d8f6bc7d-x2x9p", "node n1", "192.0.2.1"),
        live("shop/web-5d8f6bc7d-k8s7q", "node n1", "192.0.2.1"),
    ]
)


def test_present_drops_get_the_services_of_the_cluster_and_one_remedy_for_replicas(plugin):
    _, lines = plugin("flows --dropped", LIVE)

    assert lines[3].endswith("Service shop/redis had no ready pod, or no port 80")
    assert lines[4].endswith(blame.NO_POD)
    assert offered(lines) == ["shop/web-5d8f6bc7d-x2x9p n1 80"]
    as_json = map(json.loads, plugin("flows --dropped -ojson", LIVE)[1])
    assert ["excuse" in flow for flow in as_json] == [True, False, False, True]


def test_follower_gets_each_remedy_once(plugin, node):
    told = [[npc_pb2.WatchFlowsResponse(flows=LIVE.flows)] * 2, (grpc.StatusCode.ABORTED, "enough")]
    node.answers["npc", "WatchFlows"] = lambda _: told.pop(0)
    node.answers["npc", "GetStatus"] = npc_pb2.GetStatusResponse(ready=True)

    _, lines = plugin("flows --dropped --follow", LIVE)

    assert sum("shop/redis had no ready pod" in line for line in lines) == 2
    assert offered(lines) == ["shop/web-5d8f6bc7d-x2x9p n1 80"]


BREAKS = passed(WEB, DB, is_allowed=False, reasons=(DENIED,))
GAINS = blocked(replace(WEB, labels={"app": "new"}), DB, is_allowed=True)
IN_SHOP, ANYWHERE = "shop", ""


def tried(namespace, told):
    """The answer for a policy that selects pods of this namespace."""
    answer = npc_pb2.DryRunResponse(record=record_message(told), denied_pairs=5)
    answer.differences.add()
    answer.changes.add(namespace=namespace)
    return answer


@pytest.fixture
def dry_run(tmp_path):
    (file := tmp_path / "given").write_text(POLICY)
    return f"policy dry-run -n shop --recorded {file}"


@pytest.mark.parametrize(
    ("policy", "told", "status", "said"),
    [
        (IN_SHOP, record(GAINS, replace(BREAKS, answered=0, unanswered=1)), 0, "no recorded call"),
        (IN_SHOP, record(passed(WEB, Party("unknown"), is_allowed=None)), 0, "cannot be judged"),
        (IN_SHOP, record(namespaces=("shop",)), 0, "no recorded call"),
        (IN_SHOP, record(replace(BREAKS, last=NOW - HOUR), GAINS), 1, "blocked 1 connection from"),
        (IN_SHOP, record(namespaces=("data",)), 2, "recording is off for shop"),
        (IN_SHOP, record(since=NOW), 2, "nothing is being recorded on n1"),
        (IN_SHOP, record(gaps=((NOW - HOUR / 2, NOW),)), 2, "nothing is being recorded on n1"),
        (ANYWHERE, record(namespaces=("shop",)), 2, "off for some namespaces"),
    ],
)
def test_dry_run_says_only_whether_a_recorded_call_breaks(
    plugin, dry_run, policy, told, status, said
):
    found, lines = plugin(dry_run, tried(policy, told))

    assert (found, said in "\n".join(lines)) == (status, True)
    assert not any("pairs of pods" in line or "would have allowed" in line for line in lines)


@pytest.mark.parametrize(("edges", "status"), [((), 2), ((BREAKS,), 1)])
def test_dry_run_without_a_node_is_sure_only_of_a_broken_call(plugin, dry_run, edges, status):
    found, lines = plugin(f"{dry_run} --node=n3", tried(IN_SHOP, record(*edges)))

    assert (found, lines[-1]) == (status, "  no record came from n3")


def test_since_takes_days_and_seconds():
    assert listing.duration("8d3600s").total_seconds() == 8 * 86_400 + 3600


@pytest.mark.parametrize("word", ["", "1", "0s", "5ms", "1w", "366d"])
def test_since_refuses_other_words(word):
    with pytest.raises(argparse.ArgumentTypeError, match="is not a time"):
        listing.duration(word)
