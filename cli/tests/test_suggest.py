"""Suggested policies allow what has worked, on each node, and nothing else."""

import datetime as dt
from dataclasses import replace

import pytest
import yaml

from weave_cli.record import policy_text
from weave_cli.record.facts import Facts
from weave_cli.record.joining import join
from weave_cli.record.selectors import Selector
from weave_cli.record.suggestion import suggest
from weave_client import Edge, Party, Record
from weave_model.workloads import JOB_NAME

NOW = dt.datetime(2027, 1, 5, 12, tzinfo=dt.UTC)
HOUR = dt.timedelta(hours=1)
N1, N2 = (Party("node", name=f"n{n}", address=f"192.0.2.{n}") for n in (1, 2))
NODES = [{"ipBlock": {"cidr": f"192.0.2.{n}/32"}} for n in (1, 2, 3)]
ANYONE = [
    {"ipBlock": {"cidr": "0.0.0.0/0", "except": ["10.32.0.0/12"]}},
    {"ipBlock": {"cidr": "::/0", "except": ["fd00::/64"]}},
]


def pod(name, labels=None, controller="Pod", namespace="shop"):
    return Party("pod", namespace, name, controller, {"app": name} if labels is None else labels)


def outside(address, domain=""):
    return Party("outside", address=address, domain=domain)


def edge(source, destination, port=80, protocol="TCP", direction="local", **counts):
    counts = counts if counts.keys() & {"blocked", "unanswered"} else {"answered": 1} | counts
    return Edge(source, destination, direction, protocol, port, NOW, **counts)


def record(*edges, node="n1", **fields):
    made = Record(node, NOW - HOUR, NOW, ("*",), edges, pod_ranges=("fd00::/64", "10.32.0.0/12"))
    return replace(made, **fields)


@pytest.fixture
def facts():
    made = Facts(node_addresses={f"192.0.2.{n}" for n in (1, 2, 3)})
    container = {
        "ports": [{"name": "http", "containerPort": 8080}, {"name": "up", "containerPort": 8081}],
        "readinessProbe": {"httpGet": {"port": "up"}},
    }
    metadata = {"namespace": "shop", "name": "web", "labels": {"app": "web"}}
    made.add_pod({"metadata": metadata, "spec": {"containers": [container]}, "status": {}})
    return made


def service(facts, namespace, name, selector, port, target, **spec):
    ports = [
        {
            "port": port,
            "nodePort": 30080 * ("type" in spec),
            "targetPort": target,
            "protocol": "UDP" if port == 53 else "TCP",
        }
    ]
    spec |= {"selector": selector, "ports": ports}
    facts.add_service({"metadata": {"namespace": namespace, "name": name}, "spec": spec})


def text_of(facts, *edges):
    return "\n".join(policy_text.documents(suggest(join([record(*edges)]), facts, "shop")))


def specs(facts, *edges):
    found = yaml.safe_load_all(text_of(facts, *edges))
    return {each["metadata"]["name"].removeprefix("suggested-"): each["spec"] for each in found}


def ports(rule):
    return [(each["protocol"], each["port"]) for each in rule["ports"]]


def test_two_nodes_count_a_connection_once():
    ends = pod("web"), pod("db")
    first = record(
        edge(*ends, direction="egress", answered=5, unanswered=3), edge(*ends, answered=2)
    )
    second = record(edge(*ends, direction="ingress", answered=5, blocked=3), node="n2")

    [link] = join([first, second]).links

    assert (link.connections, link.blocked, link.unanswered) == (7, 3, 0)


def test_answer_names_missing_nodes_and_times_but_not_the_time_before_a_node():
    late = ((NOW - HOUR, NOW - HOUR / 2),)
    never = record(node="n5", since=NOW)
    records = [record(), record(node="n2", gaps=late), record(node="n3", gaps=late), never]

    joined = join(records, "shop", {"n4": "it is down"}, {"n3": NOW - HOUR / 2})

    assert joined.period == (NOW - HOUR, NOW)
    assert joined.remarks == [
        "no answer from n4: it is down",
        "n2 did not record from 2027-01-05 11:00:00 UTC to 2027-01-05 11:30:00 UTC",
        "n5 did not record from 2027-01-05 11:00:00 UTC to 2027-01-05 12:00:00 UTC",
    ]


@pytest.mark.parametrize(
    "outcome",
    [{"blocked": 9}, {"unanswered": 9}, {"is_allowed": False}, {"protocol": "", "port": 0}],
)
def test_what_has_not_worked_or_is_forbidden_gets_no_rule(facts, outcome):
    attempt = edge(pod("web"), pod("db"), **outcome)

    found = specs(facts, attempt)

    assert found["web"]["egress"] == found["db"]["ingress"] == []
    assert "# Not allowed (" in text_of(facts, attempt)


def test_dns_is_allowed_over_both_protocols_without_a_recorded_lookup(facts):
    facts.add_labels("kube-system", "rke2-coredns-x2x9p", {"k8s-app": "kube-dns", "x": "y"})
    service(facts, "kube-system", "rke2-coredns", {"k8s-app": "kube-dns"}, 53, 5353)

    found = specs(facts, edge(pod("web"), pod("db"), answered=0, open=1))

    dns, _ = found["web"]["egress"]
    assert dns["to"][0]["podSelector"] == {"matchLabels": {"k8s-app": "kube-dns"}}
    assert ports(dns) == [("TCP", 5353), ("UDP", 5353)]
    assert found["db"]["egress"] == []


def test_api_server_is_allowed_at_all_its_addresses(facts):
    endpoints = [{"addresses": ["192.0.2.1"]}, {"addresses": ["192.0.2.3"]}]
    facts.add_api_server({"endpoints": endpoints, "ports": [{"port": 6443}]})

    [rule] = specs(facts, edge(pod("web"), N1, 6443))["web"]["egress"]

    assert rule["to"] == NODES[::2]


def test_webhook_on_the_node_of_its_caller_is_told_from_a_probe(facts):
    found = specs(facts, edge(N1, pod("web"), 8081), edge(N1, pod("web"), 9443))

    [rule] = found["web"]["ingress"]
    assert (rule["from"], ports(rule)) == (NODES, [("TCP", 9443)])


@pytest.mark.parametrize("client", [N2, outside("203.0.113.9")])
def test_client_of_a_node_port_may_enter_at_any_node(facts, client):
    service(facts, "shop", "web", {"app": "web"}, 80, "http", type="NodePort")

    [rule] = specs(facts, edge(client, pod("web"), 8080))["web"]["ingress"]

    assert rule["from"] == ANYONE


def test_clients_that_keep_their_addresses_are_listed(facts):
    local = {"type": "LoadBalancer", "externalTrafficPolicy": "Local"}
    service(facts, "shop", "web", {"app": "web"}, 80, 8080, **local)
    calls = [edge(outside(f"2001:db8::{n + 1}"), pod("web"), 8080) for n in range(17)]

    [few], [many] = (specs(facts, *each)["web"]["ingress"] for each in (calls[:2], calls))

    assert few["from"] == [{"ipBlock": {"cidr": f"2001:db8::{n}/128"}} for n in (1, 2)]
    assert many["from"] == ANYONE


def test_pod_that_calls_a_node_port_gets_the_same_rules_on_each_node(facts):
    service(facts, "shop", "web", {"app": "web"}, 80, "http", type="NodePort")
    near, far = edge(pod("cart"), pod("web"), 8080, via="node"), edge(pod("cart"), N1, 30080)

    found = specs(facts, near)

    assert found == specs(facts, far)
    assert [ports(rule) for rule in found["cart"]["egress"]] == [[("TCP", 8080)], [("TCP", 30080)]]
    assert [rule["from"] for rule in found["web"]["ingress"]][1:] == [NODES]


def test_former_address_of_a_service_opens_nothing_to_nodes(facts):
    service(facts, "shop", "web", {"app": "web"}, 80, "http", clusterIPs=["10.96.0.5"])

    found = specs(facts, edge(pod("cart"), pod("web"), 8080, via="10.96.0.99"))

    assert len(found["web"]["ingress"]) == 1


def test_probed_port_is_named_and_opens_only_for_a_webhook(facts):
    service(facts, "shop", "web", {"app": "web"}, 443, "up")
    call = edge(N1, pod("web"), 8081)
    assert specs(facts, call)["web"]["ingress"] == []
    assert "to 8081 count as probes" in text_of(facts, call)

    facts.add_webhooks({"spec": {"service": {"namespace": "shop", "name": "web"}}})

    assert [rule["from"] for rule in specs(facts, call)["web"]["ingress"]] == [NODES]


def test_release_and_failover_change_no_selector():
    facts, release = Facts(), {"app": "web", "version": "1.4.2", "git_sha": "a1", "image-tag": "b"}
    for name, role in (("db-1", "primary"), ("db-2", "replica")):
        facts.add_labels("shop", name, {"cluster": "db", "instance": name, "role": role})
    facts.add_labels("shop", "migrate-x2x9p", {"app": "web", JOB_NAME: "migrate"})

    found = specs(
        facts, edge(pod("web", release), pod("db", {})), edge(pod("gone", {}), pod("db", {}))
    )

    assert found["db"]["podSelector"] == {"matchLabels": {"cluster": "db"}}
    [rule] = found["db"]["ingress"]
    not_a_job = [{"key": JOB_NAME, "operator": "DoesNotExist"}]
    assert rule["from"] == [
        {"podSelector": {"matchLabels": {"app": "web"}, "matchExpressions": not_a_job}}
    ]
    assert "gone" not in found


def test_selectors_are_stable_and_name_what_else_they_match():
    release = {"app.kubernetes.io/version": "1.2", "helm.sh/chart": "web-1", "team": "a"}
    web, canary = pod("web", {"app": "web"} | release), pod("canary", {"app": "web", "track": "b"})
    v1, v2 = (pod(f"cart-{v}", {"app": "cart", "version": v}) for v in ("v1", "v2"))
    plain, report = pod("plain", {"app": "cart"}), pod("report", {}, "CronJob")
    edges = edge(web, v1), edge(canary, v2), edge(report, plain), edge(pod("job", None, "Job"), web)

    found = {name: spec["podSelector"] for name, spec in specs(Facts(), *edges).items()}

    assert found["web"] == {"matchLabels": {"app": "web", "team": "a"}}
    assert found["cart-v1"] == {"matchLabels": {"app": "cart", "version": "v1"}}
    assert found["report"]["matchExpressions"] == [
        {"key": JOB_NAME, "operator": "Exists"},
        {"key": "app", "operator": "DoesNotExist"},
    ]
    assert "also matches Pod shop/cart-v1, Pod shop/cart-v2." in text_of(Facts(), *edges)


@pytest.mark.parametrize(
    "word", ["true", "no", "007", "1e3", "", "a: b", "x\n- {}", "\u2028y", "#"]
)
def test_names_from_pods_stay_text(word):
    edges = [edge(pod("web", {"app": word}), outside("192.0.2.7", domain=f"a{word}"))]

    [spec] = specs(Facts(), *edges).values()

    assert spec["podSelector"] == {"matchLabels": {"app": word}}
    assert [rule["to"] for rule in spec["egress"]] == [[{"ipBlock": {"cidr": "192.0.2.7/32"}}]]


def test_order_of_the_record_changes_nothing(facts):
    servers = pod("db"), pod("cache", namespace="data"), N2, outside("192.0.2.9"), outside("::9")
    edges = [edge(pod("web"), server, port) for server in servers for port in (80, 443)]

    assert text_of(facts, *edges) == text_of(facts, *reversed(edges))


def test_work_for_selectors_grows_with_the_workloads_not_with_their_pairs(monkeypatch):
    facts, asked, matches = Facts(), [], Selector.matches
    for number in range(1000):
        facts.add_labels("shop", f"task{number}", {"app": "task", "id": f"t{number}"})
    monkeypatch.setattr(Selector, "matches", lambda *given: asked.append(1) or matches(*given))

    found = suggest(join([record()]), facts, "shop")

    assert [each.selector.also for each in found] == [()] * 1000
    assert len(asked) < 10_000
