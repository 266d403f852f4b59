"""`policy suggest` and `policy allow` match what npc matches, for each pod of a workload."""

from dataclasses import replace

import pytest

from cli.tests.suggesting import (
    N1,
    add_pod,
    admin,
    allows,
    edge,
    made,
    outside,
    pod,
    policy,
    record,
    remarks,
    service,
    shop,
    text_of,
)
from weave_cli.policies.record.joining import join
from weave_cli.policies.suggest.allowing import Allower
from weave_cli.policies.suggest.ends import Ends
from weave_cli.policies.suggest.needs import Subnets

POD_NAME = "statefulset.kubernetes.io/pod-name"
WEB, DB = pod("web"), pod("db", controller="StatefulSet")
CLOSED = policy("deny", {}, ingress=[], egress=[])
FROM_WEB = [{"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]}]
NODE = {
    "metadata": {"labels": {"role": "control"}},
    "status": {"addresses": [{"type": "InternalIP", "address": N1.address}]},
}


@pytest.fixture
def facts():
    found = shop()
    for name in ("db-0", "db-1"):
        add_pod(found, name, {"app": "db", POD_NAME: name})
    return found


def allow(facts, source, destination, *present):
    joined = join([record()])
    ends = Ends(joined, facts, {"n1": NODE}, "shop")
    allower = Allower(joined, facts, ends.known, present, Subnets())
    return allower.allow(ends.client(source), *ends.server(destination, ("TCP", 80), []))


def deny(*peers, **more):
    return admin("walls", 5, egress=[{"action": "Deny", "to": list(peers), **more}])


@pytest.mark.parametrize(
    ("destination", "rule", "verdict"),
    [
        ("db", deny({"networks": ["0.0.0.0/0", "::/0"]}), "denies the call,"),
        ("db", deny({"networks": ["10.0.0.0/8"]}), "for some"),
        ("db", deny({"pods": {"podSelector": {"matchLabels": {POD_NAME: "db-0"}}}}), "for some"),
        ("db", deny({"networks": ["192.0.2.0/24"]}), ""),
        # npc cannot read these, so they deny everything.
        ("db", deny({"domainNames": ["a.example"]}), "denies the call,"),
        ("db", deny({"networks": ["192.0.2.0/24"]}, later={}), "denies the call,"),
        ("n1", deny({"nodes": {"matchLabels": {"role": "control"}}}), "denies the call,"),
        ("n1", deny({"nodes": {"matchLabels": {"role": "other"}}}), ""),
        ("203.0.113.0/24", deny({"networks": ["203.0.113.128/25"]}), "for some"),
    ],
)
def test_allow_names_the_deny_rule_that_npc_applies(facts, destination, rule, verdict):
    found = allow(facts, "web", destination, CLOSED, rule)

    assert found.is_enough is (not verdict)
    assert verdict in "".join(found.remarks)


def test_allow_does_not_call_a_workload_open_if_one_pod_is_closed(facts):
    found = allow(facts, "web", "db", policy("first", {POD_NAME: "db-0"}, ingress=[]))

    assert not found.is_enough
    assert "NetworkPolicy shop/first restricts the ingress of only some pods" in found.remarks[-1]


def test_allow_closes_no_pod_that_is_open(facts):
    raw = policy("others", {}, ingress=[]).raw
    but_first = [{"key": POD_NAME, "operator": "NotIn", "values": ["db-0"]}]
    others = type(CLOSED)(raw | {"spec": {"podSelector": {"matchExpressions": but_first}}})

    text = "\n".join(allow(facts, "web", "db", others).lines)

    assert allows(text, pod("cart"), pod("db", {"app": "db", POD_NAME: "db-0"}), others=[others])


def test_suggest_says_that_it_widens_a_rule_for_one_pod(facts):
    own = [CLOSED, policy("first", {POD_NAME: "db-0"}, ingress=FROM_WEB)]

    found = remarks(facts, edge(WEB, DB), own=own)

    assert "Some pods: the ingress of shop/db had a rule for only some pods" in found


def test_suggest_says_that_a_rule_holds_for_some_clients(facts):
    add_pod(facts, "web-x2x9p", {"app": "web", "track": "canary"})
    stable = [{"from": [{"podSelector": {"matchLabels": {"track": "canary"}}}]}]

    found = remarks(facts, edge(WEB, DB), own=[policy("db", {"app": "db"}, ingress=stable)])

    assert "Some pods: the ingress of shop/db has a rule for only some pods" in found


@pytest.mark.parametrize("selected", [{"app": "db"}, {}])
def test_suggest_says_that_it_widens_a_rule_for_the_address_of_one_pod(facts, selected):
    own = policy("db", selected, ingress=[{"from": [{"ipBlock": {"cidr": "10.32.0.5/32"}}]}])

    found = remarks(facts, edge(WEB, DB, is_allowed=False, is_partial=True), own=[own])

    assert "Some pods: the ingress of shop/db had a rule for only some pods" in found


def test_block_with_the_pod_cidr_allows_pods_and_is_not_pruned(facts):
    blocks = [{"ipBlock": {"cidr": each}} for each in ("10.0.0.0/8", "fd00::/8")]
    own = policy("db", {"app": "db"}, ingress=[{"from": blocks}])

    assert made(facts, edge(WEB, DB), own=[own], prune=True).drafts[0].result() == own.raw


def test_rule_that_npc_cannot_read_allows_nothing(facts):
    own = policy("db", {"app": "db"}, ingress=[{**FROM_WEB[0], "later": {}}])

    assert allows(text_of(facts, edge(WEB, DB), others=[own]), WEB, DB)


def test_named_port_has_the_protocol_of_its_container(facts):
    add_pod(facts, "log", ports=[{"name": "in", "containerPort": 514, "protocol": "UDP"}])
    own = policy("log", {"app": "log"}, ingress=[{"ports": [{"port": "in"}]}])

    assert made(facts, edge(WEB, pod("log"), 514), own=[own]).drafts[0].added


def test_dns_outside_kube_system_is_taken_from_the_record(facts):
    dns = pod("dns", namespace="openshift-dns")
    add_pod(facts, "dns", namespace=dns.namespace)
    service(facts, dns.namespace, "dns-default", {"app": "dns"}, 53, 5353)
    calls = edge(WEB, dns, 5353, "UDP"), edge(DB, outside("203.0.113.1"))

    found = made(facts, *calls, default_deny=True)

    assert allows(found.text(), DB, dns, 5353, "UDP")
    assert allows(found.text(), pod("next"), dns, 5353, "TCP")
    assert any(e.startswith("DNS: ") and "openshift-dns/dns" in e for e in found.remarks)


@pytest.mark.parametrize("server", [outside("10.0.0.2"), replace(N1, address="169.254.20.10")])
def test_name_server_of_few_workloads_is_not_the_clusters_dns(facts, server):
    add_pod(facts, "pdns")
    calls = [edge(each, server, 53, "UDP") for each in (WEB, DB)]

    text = text_of(facts, edge(pod("certbot"), pod("pdns"), 53, "UDP"), *calls)

    assert allows(text, pod("certbot"), pod("pdns"), 53, "UDP")
    assert not allows(text, WEB, pod("pdns"), 53, "UDP")


def test_name_server_stays_closed_to_clients_that_its_policy_keeps_out(facts):
    add_pod(facts, "pdns")
    own = policy("pdns", {"app": "pdns"}, ingress=FROM_WEB)

    text = text_of(facts, edge(WEB, pod("pdns"), 53, "UDP"), own=[own])

    assert allows(text, WEB, pod("pdns"), 53, "UDP")
    assert not allows(text, pod("guest", namespace="other"), pod("pdns"), 53, "UDP")
    assert not allows(text, N1, pod("pdns"), 53, "UDP")


def test_unknown_dns_is_named(facts):
    assert "DNS: neither" in remarks(facts, edge(WEB, DB))
    assert "DNS" not in remarks(facts, edge(WEB, DB), directions=["ingress"])
