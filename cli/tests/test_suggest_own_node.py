"""`policy suggest` and `policy allow` write rules for what a pod needs on its own node."""

import pytest

from cli.tests.suggesting import (
    N1,
    N2,
    add_pod,
    allows,
    edge,
    made,
    outside,
    pod,
    policy,
    record,
    service,
    shop,
    text_of,
)
from weave_cli.policies.record import words
from weave_cli.policies.record.joining import join
from weave_cli.policies.suggest.allowing import Allower
from weave_cli.policies.suggest.ends import Ends
from weave_cli.policies.suggest.needs import Subnets
from weave_client import Party

WEB, DB = pod("web"), pod("db")
LINK_LOCAL, CLUSTER_IP = "169.254.20.10", "10.96.0.10"
NO_RULE = "egress denied: NetworkPolicy shop/deny selects the source, and no rule allows it"
DENIED = {"is_allowed": False, "reasons": (NO_RULE,), "direction": "egress", "lacks_rule": True}


@pytest.fixture
def facts():
    found = shop()
    add_pod(found, "coredns", {"k8s-app": "kube-dns"}, "kube-system")
    selector = {"k8s-app": "kube-dns"}
    service(found, "kube-system", "kube-dns", selector, 53, 53, clusterIPs=[CLUSTER_IP])
    endpoints = [{"addresses": [each.address]} for each in (N1, N2)]
    found.add_api_server({"endpoints": endpoints, "ports": [{"port": 6443}]})
    return found


def cache(address):
    return Party("node", name="n1", address=address)


def add_cache(facts, *arguments, namespace="kube-system"):
    spec = {"hostNetwork": True, "containers": [{"args": list(arguments)}]}
    facts.add_pod({"metadata": {"namespace": namespace, "name": "c"}, "spec": spec, "status": {}})


def resolves(text, client, address):
    return all(allows(text, client, outside(address), 53, each) for each in ("UDP", "TCP"))


@pytest.mark.parametrize(
    "arguments",
    [
        ("-localip", f"{LINK_LOCAL},{CLUSTER_IP}", "-conf", "/etc/Corefile"),
        (f"--localip={LINK_LOCAL},$(UNSET),{CLUSTER_IP}",),
    ],
)
def test_cache_gets_a_rule_although_the_record_has_no_query(facts, arguments):
    add_cache(facts, *arguments)

    found = made(facts, edge(WEB, DB), default_deny=True)

    for client in (WEB, pod("next")):
        assert resolves(found.text(), client, LINK_LOCAL)
        assert resolves(found.text(), client, CLUSTER_IP)
    assert not allows(found.text(), WEB, outside(LINK_LOCAL), 8080)
    assert not [each for each in found.remarks if each.startswith("Will age")]


def test_pod_of_a_tenant_declares_no_cache(facts):
    add_cache(facts, "-localip", "203.0.113.9", namespace="shop")

    assert not resolves(text_of(facts, edge(WEB, DB)), WEB, "203.0.113.9")


@pytest.mark.parametrize("address", [LINK_LOCAL, CLUSTER_IP])
@pytest.mark.parametrize("outcome", [{}, DENIED, {"blocked": 3}])
def test_recorded_cache_is_no_address_of_the_nodes(facts, address, outcome):
    query = edge(WEB, cache(address), 53, "UDP", **outcome)

    text = text_of(facts, query, edge(WEB, DB), edge(N2, DB, 9100))

    assert resolves(text, WEB, address)
    assert not resolves(text, WEB, N1.address)
    assert not allows(text, outside(address), DB, 9100)


def test_api_server_on_the_own_node_keeps_working_after_an_upgrade(facts):
    """A policy never kept a pod from it, so the policy that denies it now is no decision."""
    found = made(facts, edge(WEB, N1, 6443, **DENIED), edge(WEB, N1, 10250, **DENIED))

    assert allows(found.text(), WEB, N1, 6443)
    assert allows(found.text(), WEB, N2, 6443)
    assert not allows(found.text(), WEB, N1, 10250)
    said = "\n".join(found.remarks)
    assert "Allowed again: shop/web to node n1:6443" in said
    assert "Not allowed for shop/web (a policy denies it now): to node n1:10250" in said


@pytest.mark.parametrize(
    "call",
    [
        edge(WEB, N2, 6443, **DENIED),
        edge(WEB, N1, 6443, **DENIED | {"lacks_rule": False}),
    ],
)
def test_api_server_stays_closed_if_a_policy_has_always_decided_that(facts, call):
    assert not allows(text_of(facts, call), WEB, call.destination, 6443)


@pytest.mark.parametrize("address", [LINK_LOCAL, CLUSTER_IP])
def test_offered_command_allows_a_blocked_query(facts, address):
    joined = join([record(edge(WEB, cache(address), 53, "UDP", blocked=1))])
    *_, client, server, _ = words.allow_command(WEB, cache(address), "UDP", 53).split()
    ends = Ends(joined, facts, {}, "shop")
    allower = Allower(joined, facts, ends.known, [policy("deny", {}, egress=[])], Subnets())

    found = allower.allow(ends.client(client), *ends.server(server, ("UDP", 53), []))

    assert resolves("\n".join(found.lines), WEB, address)
    assert not resolves("\n".join(found.lines), WEB, N1.address)
