"""Suggested policies allow what has worked, on each node, and nothing else."""

from dataclasses import replace

import pytest

from cli.tests.suggesting import (
    ANYONE,
    HOUR,
    N1,
    N2,
    NODES,
    NOW,
    VERSION,
    add_dns,
    add_pod,
    admin,
    allows,
    applied,
    edge,
    made,
    outside,
    pod,
    policy,
    ports,
    record,
    remarks,
    service,
    shop,
    specs,
    text_of,
)
from weave_cli.console.failure import Unusable
from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import join
from weave_cli.policies.suggest.needs import Subnets
from weave_cli.policies.suggest.policies import Block, Policy
from weave_client import Party
from weave_model.workloads import JOB_NAME
from weave_policy.selector import Selector


@pytest.fixture
def facts():
    return shop()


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
    assert "Not allowed for shop/web (" in remarks(facts, attempt)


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
    assert "shop/web:8081 of the Service web, because only calls like" in remarks(facts, call)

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
    v1, v2 = (pod(f"cart-{v}", {"app": "cart", "version": v}, "Deployment") for v in ("v1", "v2"))
    plain, report = pod("plain", {"app": "cart"}), pod("report", {}, "CronJob")
    edges = edge(web, v1), edge(canary, v2), edge(report, plain), edge(pod("job", None, "Job"), web)

    found = {name: spec["podSelector"] for name, spec in specs(Facts(), *edges).items()}

    assert found["web"] == {"matchLabels": {"app": "web", "team": "a"}}
    assert found["cart-v1"] == {"matchLabels": {"app": "cart", "version": "v1"}}
    assert found["report"]["matchExpressions"] == [
        {"key": JOB_NAME, "operator": "Exists"},
        {"key": "app", "operator": "DoesNotExist"},
    ]
    assert "also matches Deployment shop/cart-v1, Deployment shop/cart-v2." in remarks(
        Facts(), *edges
    )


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

    db = pod("db")
    edges = [edge(pod(f"task{n}", {"app": "task", "id": f"t{n}"}), db) for n in range(1000)]

    first = made(facts, *edges)
    second = made(facts, *edges, own=applied(first.text()), others=applied(first.text()))

    assert len(second.drafts) == 1001
    assert not any("also matches" in each for each in first.remarks)
    assert len(asked) < 100_000


def job(name, **labels):
    return pod(name, labels | {JOB_NAME: name}, "Job")


def airflow(run):
    labels = {
        "dag_id": "sales",
        "task_id": "load",
        "run_id": f"scheduled__{run}",
        "try_number": "1",
    }
    return pod(f"sales-load-{run}", labels | {"kubernetes_executor": "True"})


def tekton(run):
    labels = {"tekton.dev/task": "build", "tekton.dev/pipelineRun": run, "tekton.dev/taskRun": run}
    return pod(f"{run}-pod", labels | {"app.kubernetes.io/managed-by": "tekton-pipelines"})


def knative(revision):
    name = f"hello-{revision}"
    labels = {"app": name, "serving.knative.dev/revision": name}
    return pod(
        f"{name}-deployment", labels | {"serving.knative.dev/service": "hello"}, "Deployment"
    )


def service_lb(uid):
    labels = {
        "svccontroller.k3s.cattle.io/svcname": "front",
        "svccontroller.k3s.cattle.io/svcnamespace": "shop",
    }
    return pod(f"svclb-front-{uid}", labels | {"app": f"svclb-front-{uid}"}, "DaemonSet")


RUNS = {
    "numbered Job": [job(f"migrate-{n}", app="migrate") for n in (7, 8, 9)],
    "Job without labels": [job(f"migrate-{n}") for n in (7, 8, 9)],
    "Job labelled with its name": [
        job(f"migrate-{n}", app=f"migrate-{n}", team="a") for n in (7, 8, 9)
    ],
    "Job with a random name": [job(f"hook-{n}", app="hook") for n in ("aqoei", "uaxie", "eioua")],
    "Job with a commit": [
        job(f"seed-{n}", app="seed", git=n) for n in ("a1b2c3d", "0f9e8d7", "77aa001")
    ],
    "CloudNativePG": [
        job(
            f"pg-{n}-join",
            **{
                "cnpg.io/cluster": "pg",
                "cnpg.io/jobRole": "join",
                "cnpg.io/instanceName": f"pg-{n}",
            },
        )
        for n in (2, 3, 4)
    ],
    "Airflow": list(map(airflow, ("kqwerty", "zasdfgh", "myxcvbn"))),
    "Tekton": list(map(tekton, ("ci-aeiou", "ci-uoiea", "ci-oaeui"))),
    "Knative": list(map(knative, ("00001", "00002", "00003"))),
    "ServiceLB": list(map(service_lb, ("1a2b3c4d", "5e6f7a8b", "9c0d1e2f"))),
}


@pytest.mark.parametrize("recorded", [1, 2])
@pytest.mark.parametrize("runs", RUNS.values(), ids=RUNS)
def test_rules_fit_the_next_run(facts, runs, recorded):
    db = pod("db")
    text = text_of(facts, *(edge(each, db) for each in runs[:recorded]))

    assert len(applied(text)) == 3
    assert allows(text, runs[2], db)
    assert not allows(text, runs[2], outside("203.0.113.1"))
    assert not allows(text, pod("web"), db)
    assert text_of(facts, edge(runs[2], db), own=applied(text)) == text


def test_different_jobs_keep_their_own_rules(facts):
    migrate, backup = (
        job("migrate-7", app="shop", task="migrate"),
        job("backup-7", app="shop", task="backup"),
    )

    text = text_of(facts, edge(migrate, pod("db")), edge(backup, pod("store")))

    assert allows(text, migrate, pod("db"))
    assert not allows(text, backup, pod("db"))


def test_selector_with_the_name_of_a_job_is_named(facts):
    assert "selector of shop/seed. A Job with another name" in remarks(
        facts, edge(job("seed"), pod("db"))
    )


def test_cluster_dns_serves_each_next_pod_and_node(facts):
    add_dns(facts)
    dns = pod("coredns", {"k8s-app": "kube-dns"}, namespace="kube-system")

    text = text_of(facts, edge(pod("web"), dns, 53, "UDP"), namespaces=["kube-system"])

    for protocol in ("UDP", "TCP"):
        assert allows(text, pod("new", namespace="other"), dns, 53, protocol)
        assert allows(text, outside("192.0.2.3"), dns, 53, protocol)
        assert allows(text, dns, outside("203.0.113.53"), 53, protocol)
    assert not allows(text, pod("web"), dns, 9153)
    assert not allows(text, dns, pod("web"), 53, "UDP")


@pytest.mark.parametrize(
    "declared",
    [
        {"webhooks": [{"clientConfig": {"service": {"namespace": "shop", "name": "web"}}}]},
        {"clientConfig": {"service": {"namespace": "shop", "name": "web", "port": 443}}},
    ],
    ids=["admission", "conversion"],
)
def test_webhook_needs_no_recorded_call(facts, declared):
    service(facts, "shop", "web", {"app": "web"}, 443, "http")
    service(facts, "shop", "metrics", {"app": "web"}, 443, 9402)
    facts.add_webhooks(declared)
    facts.add_api_server({"endpoints": [{"addresses": ["198.51.100.1"]}]})

    found = made(facts, edge(pod("web"), pod("db")))

    for caller in ("192.0.2.3", "198.51.100.1"):
        assert allows(found.text(), outside(caller), pod("web"), 8080)
        assert not allows(found.text(), outside(caller), pod("web"), 9402)
    [closed] = [each for each in found.remarks if each.startswith("No rule")]
    assert "shop/web:9402 of the Service metrics" in closed
    assert "needed" not in found.text()


def test_host_port_admits_the_next_visitor_unless_a_policy_lists_the_clients(facts):
    add_pod(facts, "front", ports=[{"containerPort": 8443, "hostPort": 443}])
    visit, stranger = edge(outside("203.0.113.1"), pod("front"), 8443), outside("203.0.113.2")
    listing = policy(
        "office", {"app": "front"}, ingress=[{"from": [{"ipBlock": {"cidr": "203.0.113.1/32"}}]}]
    )

    assert allows(text_of(facts, visit), stranger, pod("front"), 8443)
    assert not allows(text_of(facts, visit, others=[listing]), stranger, pod("front"), 8443)
    assert "shop/front:8443 of a hostPort" in remarks(facts, edge(pod("web"), pod("db")))


@pytest.mark.parametrize(("ranges", "is_open"), [([], True), (["8.8.8.0/24"], False)])
def test_visitor_from_the_internet_makes_a_load_balancer_public(facts, ranges, is_open):
    local = {"type": "LoadBalancer", "externalTrafficPolicy": "Local"}
    service(
        facts, "shop", "web", {"app": "web"}, 80, 8080, loadBalancerSourceRanges=ranges, **local
    )

    text = text_of(facts, edge(outside("8.8.8.1"), pod("web"), 8080))

    assert allows(text, outside("8.8.8.2"), pod("web"), 8080)
    assert allows(text, outside("203.0.113.2"), pod("web"), 8080) is is_open


def test_subnets_fit_the_next_node_and_api_server_and_last_without_the_option(facts):
    facts.add_api_server({"endpoints": [{"addresses": ["198.51.100.1"]}], "ports": [{"port": 443}]})
    calls = edge(pod("web"), N1, 9100), edge(pod("web"), outside("198.51.100.1"), 443)
    subnets = Subnets((Block.of("192.0.2.0/24"),), (Block.of("198.51.100.0/28"),))
    assert all(each in remarks(facts, *calls) for each in ("--nodes", "--control-plane"))
    assert all(each in text_of(facts, *calls) for each in ("--nodes", "--control-plane"))

    first = made(facts, *calls, subnets=subnets)
    text = text_of(facts, edge(pod("db"), N2, 10250), own=applied(first.text()))

    assert [each for each in first.remarks if not each.startswith("DNS")] == []
    assert allows(text, pod("web"), outside("192.0.2.99"), 9100)
    assert allows(text, pod("db"), outside("192.0.2.99"), 10250)
    assert allows(text, pod("web"), outside("198.51.100.9"), 443)
    assert not allows(text, pod("web"), outside("198.51.100.9"), 9100)


def test_subnet_of_the_nodes_opens_nothing_for_pods(facts):
    text = text_of(facts, edge(pod("web"), N1), subnets=Subnets((Block.of("10.0.0.0/8"),)))

    assert not allows(text, pod("web"), pod("other", namespace="data"))


GIT = outside("203.0.113.1", "git.example")


def test_name_stands_beside_its_address_with_a_warning(facts):
    found = made(facts, edge(pod("web"), GIT, 443))

    assert "# git.example. Its addresses may change" in found.text()
    assert "ClusterNetworkPolicy" not in found.text()
    assert "shop/web to git.example:443" in found.remarks[0]


def test_names_follow_new_addresses_and_yield_to_an_administrator(facts):
    add_dns(facts)
    earlier = replace(edge(pod("web"), outside(GIT.address), 443), last=NOW - HOUR)
    moved = outside("198.51.100.7", GIT.domain)
    deny = admin(
        "private", 999, egress=[{"action": "Deny", "to": [{"networks": ["198.51.100.0/24"]}]}]
    )

    text = text_of(facts, earlier, edge(pod("web"), GIT, 443), api_version=VERSION, others=[deny])

    assert "203.0.113.1" not in text
    assert allows(text, pod("web"), moved, 443)
    assert not allows(text, pod("web"), moved, 443, others=[deny])
    assert not allows(text, pod("web"), moved, 22)
    assert not allows(text, pod("web"), outside("198.51.100.7", "other.example"), 443)


def test_deny_with_the_last_priority_keeps_names_out(facts):
    deny = admin("zone", 1000, egress=[{"action": "Deny", "to": [{"networks": ["10.0.0.0/8"]}]}])

    found = made(facts, edge(pod("web"), GIT, 443), api_version=VERSION, others=[deny])

    assert "domainNames" not in found.text()
    assert allows(found.text(), pod("web"), GIT, 443)
    assert any("ClusterNetworkPolicy zone denies at priority 1000" in e for e in found.remarks)


def test_address_that_a_name_of_the_cluster_allows_is_not_copied(facts):
    names = admin("git", 5, egress=[{"action": "Accept", "to": [{"domainNames": ["*.a.b"]}]}])
    call = edge(pod("web"), outside("203.0.113.1", "git.a.b"), 443)

    assert "203.0.113.1" not in text_of(facts, call, others=[names])


def test_names_stay_within_the_limits_of_the_crd(facts):
    calls = [edge(pod("web"), outside("203.0.113.1", f"s{n}.example"), 443) for n in range(60)]
    calls += [
        edge(pod("web"), outside("203.0.113.2", f"p{n}.example"), 1000 + n) for n in range(30)
    ]
    calls.append(edge(pod("web"), outside("203.0.113.3", "_odd.example")))

    text = text_of(facts, *calls, api_version=VERSION)

    named = [each.raw["spec"]["egress"] for each in applied(text) if each.is_admin]
    assert list(map(len, named)) == [25, 8]
    assert max(len(rule["to"][0]["domainNames"]) for rules in named for rule in rules) == 25
    assert all(allows(text, each.source, each.destination, each.port) for each in calls)


def test_ingress_only_leaves_egress_open(facts):
    text = text_of(facts, edge(pod("web"), pod("db")), directions=["ingress"], default_deny=True)

    assert allows(text, pod("web"), pod("db"))
    assert allows(text, pod("new"), GIT)
    assert not allows(text, pod("web"), pod("new"))


def test_default_deny_leaves_dns_to_a_new_workload(facts):
    add_dns(facts)
    dns = pod("coredns", {"k8s-app": "kube-dns"}, namespace="kube-system")

    text = text_of(facts, edge(pod("web"), pod("db")), default_deny=True)

    assert allows(text, pod("new"), dns, 53, "UDP")
    assert allows(text, pod("web"), pod("db"))
    assert not allows(text, pod("new"), GIT)


@pytest.mark.parametrize("options", [{}, {"api_version": VERSION, "default_deny": True}])
def test_second_run_gives_the_same_bytes_although_the_record_has_forgotten(facts, options):
    add_dns(facts)
    daily = edge(pod("web"), pod("db"))
    rare = (
        edge(pod("web"), GIT, 443),
        edge(job("seed-1", app="seed"), pod("db")),
        edge(pod("db"), N1, 9100),
    )
    first = text_of(facts, daily, *rare, **options)

    second = made(
        facts, replace(daily, answered=77, last=NOW + HOUR), own=applied(first), **options
    )

    assert second.text() == first
    unused = [each for each in second.remarks if each.startswith("Unused")]
    assert len(unused) == 4
    assert "a part of ingress rule 1 of NetworkPolicy shop/suggested-db" in "".join(unused)


def test_counts_appear_on_request(facts):
    call = edge(pod("web"), pod("db"), answered=1200)

    assert text_of(facts, call, counts=True).count("# 1,200 connections, last at 2027-01-05") == 2


def test_prune_keeps_dns_and_one_way_udp_and_policies_without_a_known_pod(facts):
    add_dns(facts)
    stats = outside("203.0.113.8")
    first = text_of(
        facts,
        edge(pod("web"), GIT),
        edge(pod("web"), stats, 8125, "UDP"),
        edge(job("seed-1", app="seed"), GIT),
    )

    text = text_of(
        facts, edge(pod("web"), stats, 8125, "UDP", unanswered=5), own=applied(first), prune=True
    )

    assert not allows(text, pod("web"), GIT)
    assert allows(text, pod("web"), stats, 8125, "UDP")
    assert allows(text, job("seed-2", app="seed"), GIT)
    assert text.count("kube-dns") == 2


@pytest.mark.parametrize(
    ("rule", "example"),
    [
        ({}, "each port from each address to shop/db"),
        (
            {"from": [{"podSelector": {}}], "ports": [{"port": 80}]},
            "port 80 from shop/db to shop/db",
        ),
        ({"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]}, "each port from shop/web"),
        (
            {"from": [{"podSelector": {"matchLabels": {"app": "x"}}}], "ports": [{"port": 80}]},
            "further pods of shop",
        ),
        ({"from": [{"podSelector": {"matchLabels": {"app": "web"}}}], "ports": [{"port": 80}]}, ""),
    ],
)
def test_present_policy_that_allows_more_is_named(facts, rule, example):
    others = [policy("authors", {"app": "db"}, ingress=[rule]), policy("deny", {}, ingress=[])]
    add_dns(facts)

    found = made(facts, edge(pod("web"), pod("db")), others=others)

    assert len(found.remarks) == bool(example)
    assert all("shop/authors" in each and example in each for each in found.remarks)
    assert allows(found.text(), pod("web"), pod("db"))


def test_blocked_call_and_cron_job_without_a_run_are_named(facts):
    template = {"spec": {"template": {"spec": {}}}}
    metadata = {"namespace": "shop", "name": "monthly"}
    facts.add_controller(
        {"kind": "CronJob", "metadata": metadata, "spec": {"jobTemplate": template}}
    )

    found = remarks(facts, edge(pod("web"), pod("search"), 8080, blocked=3, is_allowed=False))

    assert "kubectl weave policy allow shop/web shop/search 8080" in found
    assert "CronJob shop/monthly" in found


def test_wide_policy_in_the_file_is_named_too(facts):
    wide = policy("inside", {}, ingress=[{"from": [{"podSelector": {}}]}])

    assert "Allows more: NetworkPolicy shop/inside" in remarks(
        facts, edge(pod("web"), pod("db")), own=[wide]
    )


@pytest.mark.parametrize(
    ("name", "selected"), [("weave-allow-db-from-x-1", {"app": "db"}), ("suggested-db", {})]
)
def test_policy_for_one_call_or_for_several_workloads_gets_no_rule(facts, name, selected):
    present = policy(name, selected, ingress=[])

    found = made(facts, edge(pod("web"), pod("db")), own=[present])

    assert found.drafts[0].result() == present.raw
    assert allows(found.text(), pod("web"), pod("db"))


def test_subnet_in_the_pod_cidr_is_refused(facts):
    with pytest.raises(Unusable, match="pod CIDR"):
        made(facts, subnets=Subnets((Block.of("10.32.0.0/24"),)))


def test_no_call_is_blocked_while_kubectl_applies_one_policy_after_the_other(facts):
    add_dns(facts)
    dns = pod("coredns", {"k8s-app": "kube-dns"}, namespace="kube-system")
    calls = edge(pod("web"), pod("db")), edge(pod("web"), GIT), edge(pod("web"), dns, 53, "UDP")

    documents = text_of(facts, *calls, api_version=VERSION, default_deny=True).split("---")

    for count in range(len(documents) + 1):
        text = "---".join(documents[:count])
        assert all(allows(text, e.source, e.destination, e.port, e.protocol) for e in calls)


def test_name_without_a_share_of_the_connections_or_without_addresses_gets_its_rule(facts):
    shared = edge(pod("web"), outside(GIT.address, "cdn.example"), answered=0)
    crowded = edge(pod("web"), Party("other", domain="s3.example"))

    refused = edge(pod("web"), GIT, unanswered=1)
    assert "cdn.example" not in text_of(facts, shared, refused, api_version=VERSION)

    text = text_of(facts, edge(pod("web"), GIT), shared, crowded, api_version=VERSION)

    for name in ("cdn.example", "s3.example"):
        assert allows(text, pod("web"), outside("203.0.113.9", name))
    assert "(too many addresses; use --names)" in remarks(facts, crowded)


def test_unknown_end_makes_the_result_incomplete_unless_a_rule_has_it(facts):
    add_dns(facts)
    dns = pod("coredns", {"k8s-app": "kube-dns"}, namespace="kube-system")
    crowded = edge(pod("web"), Party("other", domain="s3.example"))

    for port in (53, 9153):
        found = made(facts, edge(Party("unknown"), dns, port), namespaces=["kube-system"])
        assert found.is_whole is (port == 53)
    assert made(facts, crowded, api_version=VERSION).is_whole
    assert not made(facts, crowded).is_whole


@pytest.mark.parametrize("version", ["", VERSION])
def test_rules_do_not_rely_on_a_policy_that_allows_all_egress(facts, version):
    others = [policy("chart", {"app": "web"}, egress=[{}])]

    assert allows(
        text_of(facts, edge(pod("web"), GIT), others=others, api_version=version), pod("web"), GIT
    )


def test_pass_rule_of_an_administrator_keeps_names_out(facts):
    others = [admin("own", 10, egress=[{"action": "Pass", "to": [{"networks": ["0.0.0.0/0"]}]}])]

    found = made(facts, edge(pod("web"), GIT), others=others, api_version=VERSION)

    assert allows(found.text(), pod("web"), GIT, others=others)
    assert any("a Pass rule of ClusterNetworkPolicy own" in each for each in found.remarks)


def test_rule_for_some_pods_does_not_stand_for_the_others(facts):
    primary, replica = (pod("db", {"app": "db", "role": e}) for e in ("primary", "replica"))
    rule = {"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]}
    own = [policy("primary", primary.labels, ingress=[rule])]

    text = text_of(facts, edge(pod("web"), primary), edge(pod("web"), replica), own=own)

    assert allows(text, pod("web"), replica)


def test_service_of_one_pod_is_seen(facts):
    one = {"statefulset.kubernetes.io/pod-name": "kafka-0"}
    add_pod(facts, "kafka-0", {"app": "kafka"} | one)
    service(facts, "shop", "kafka-0", one, 9094, 9094, type="LoadBalancer")
    kafka = pod("kafka", controller="StatefulSet")

    text = text_of(facts, edge(outside("203.0.113.1"), kafka, 9094))

    assert allows(text, outside("203.0.113.2"), kafka, 9094)


def test_prune_keeps_what_it_cannot_judge_and_leaves_no_empty_peer(facts):
    names = [{"domainNames": [each]} for each in (GIT.domain, "old.example")]
    cluster = admin(
        "web", 5, egress=[{"action": "Accept", "to": e} for e in (names, [{"nodes": {}}])]
    ).raw
    subject = {"namespaces": {"matchLabels": {"kubernetes.io/metadata.name": "shop"}}}
    cluster = Policy(cluster | {"spec": cluster["spec"] | {"subject": subject}})
    by_job = policy(
        "db",
        {"app": "db"},
        ingress=[{"from": [{"podSelector": {"matchLabels": {"job-name": "a"}}}]}],
    )

    found = made(
        facts, edge(pod("web"), GIT), edge(pod("db"), GIT), own=[cluster, by_job], prune=True
    )

    assert [e["to"] for e in found.drafts[0].result()["spec"]["egress"]] == [
        names[:1],
        [{"nodes": {}}],
    ]
    assert found.drafts[1].result() == by_job.raw


def test_workload_without_a_component_is_told_from_one_with_it(facts):
    main, worker = pod("api"), pod("api-worker", {"app": "api", "component": "worker"})

    text = text_of(facts, edge(main, pod("db")), edge(worker, pod("queue")))

    assert (allows(text, main, pod("db")), allows(text, worker, pod("db"))) == (True, False)


def test_default_deny_names_the_pods_for_which_it_opens_dns(facts):
    add_dns(facts)
    closed = [policy("vault", {"app": "db"}, egress=[])]

    found = remarks(facts, edge(pod("web"), pod("db")), others=closed, default_deny=True)

    assert "also allows DNS for shop/db," in found
