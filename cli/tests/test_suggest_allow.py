"""`policy allow` prints what one call needs at both ends, and changes no other verdict."""

import shlex

import pytest

from cli.tests.suggesting import (
    N1,
    VERSION,
    add_dns,
    add_pod,
    admin,
    allows,
    applied,
    edge,
    outside,
    pod,
    policy,
    record,
    service,
    shop,
)
from weave_cli.console.failure import Unusable
from weave_cli.policies.record import words
from weave_cli.policies.record.joining import join
from weave_cli.policies.suggest.allowing import Allower
from weave_cli.policies.suggest.ends import Ends
from weave_cli.policies.suggest.needs import Subnets

WEB, SEARCH = pod("web"), pod("search")
GIT = outside("203.0.113.1", "git.example")
CLOSED = [policy("deny", {}, ingress=[], egress=[])]
NODES = {"n1": {"status": {"addresses": [{"type": "InternalIP", "address": N1.address}]}}}


def allow(source, destination, number=8080, present=CLOSED, version=VERSION):
    facts, joined = shop(), join([record(edge(WEB, GIT, blocked=1))])
    add_dns(facts)
    add_pod(facts, "search-5d8f6b7c9d-x2x9p", {"app": "search", "pod-template-hash": "5d8f6b7c9d"})
    service(facts, "shop", "find", {"app": "search"}, 80, 8080, clusterIPs=["10.96.0.5"])
    ends = Ends(joined, facts, NODES, "shop")
    server, port = ends.server(destination, ("TCP", number), [])
    made = Allower(joined, facts, ends.known, present, Subnets(), version).allow(
        ends.client(source), server, port
    )
    return "\n".join(made.lines), made


@pytest.mark.parametrize(
    ("destination", "number"),
    [
        ("shop/search", 8080),
        ("search", 80),
        ("shop/deploy/search", 8080),
        ("shop/find", 80),
        ("shop/search-7c44b8d9f5-k8s7q", 8080),
    ],
)
def test_both_ends_get_a_rule_for_this_call_alone(destination, number):
    text, _ = allow("shop/web", destination, number)

    assert [e.name for e in applied(text)] == [
        "weave-allow-web-to-search-8080",
        "weave-allow-search-from-web-8080",
    ]
    assert allows(text, WEB, SEARCH, 8080, others=CLOSED)
    assert allows(
        text, WEB, pod("dns", {"k8s-app": "kube-dns"}, namespace="kube-system"), 53, "UDP"
    )
    assert not allows(text, WEB, SEARCH, 80, others=CLOSED)
    assert not allows(text, SEARCH, WEB, 8080, others=CLOSED)
    assert allow("shop/web", destination, number, [*CLOSED, *applied(text)])[0] == text


def test_end_without_a_policy_is_not_closed():
    text, made = allow(
        "shop/web", "shop/search", present=[policy("web", {"app": "web"}, egress=[])]
    )

    assert allows(text, WEB, SEARCH, 8080)
    assert allows(text, pod("cart"), SEARCH, 9000)
    assert "# No NetworkPolicy restricts the ingress of shop/search" in text
    assert made.is_enough


@pytest.mark.parametrize("version", [VERSION, ""])
@pytest.mark.parametrize(
    ("source", "destination"),
    [
        (WEB, GIT),
        (WEB, N1),
        (N1, WEB),
        (outside("2001:db8::1"), WEB),
        (WEB, outside("203.0.113.5")),
    ],
)
def test_line_of_a_blocked_call_leads_to_its_rule(source, destination, version):
    ends = shlex.split(words.allow_command(source, destination, "TCP", 8080))[-3:-1]

    text, _ = allow(*ends, version=version)

    assert allows(text, source, destination, 8080, others=CLOSED)
    assert ("domainNames" in text) is bool(version and destination.domain)
    assert not allows(text, WEB, outside("203.0.113.99"), 8080, others=CLOSED)


def test_outside_stands_for_public_servers_and_for_all_visitors():
    text = "\n".join(allow(*ends)[0] for ends in (("web", "outside"), ("outside", "web")))

    assert allows(text, WEB, outside("203.0.113.99"), 8080)
    assert allows(text, outside("192.168.0.1"), WEB, 8080)
    for closed in (outside("169.254.0.1"), outside("192.168.0.1"), SEARCH):
        assert not allows(text, WEB, closed, 8080)
    assert not allows(text, SEARCH, WEB, 8080)


@pytest.mark.parametrize(("tier", "present"), [("Admin", CLOSED), ("Baseline", [])])
def test_deny_of_an_administrator_is_named(tier, present):
    deny = admin("walls", 5, tier, ingress=[{"action": "Deny", "from": [{"namespaces": {}}]}])

    _, made = allow("web", "search", present=[*present, deny])

    assert not made.is_enough
    assert "ingress rule 1 of ClusterNetworkPolicy walls denies" in made.remarks[-1]


@pytest.mark.parametrize(
    ("source", "destination", "cause"),
    [
        ("web", "shop/serch", "no workload"),
        ("web", "10.96.0.5", "shop/svc/find"),
        ("web", "find.shop.svc.cluster.local", "shop/svc/find"),
        ("web", "10.32.0.9", "pod CIDR"),
        ("git.example", "web", "only TO"),
        ("web", "a/b/c", "use \\[NAMESPACE"),
        ("web", "other.example", "no address is recorded"),
    ],
)
def test_bad_end_is_explained(source, destination, cause):
    with pytest.raises(Unusable, match=cause):
        allow(source, destination, version="")
