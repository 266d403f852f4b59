"""A Deny rule holds for new pods. The API server gets their addresses late, or never."""

from __future__ import annotations

import contextlib
from itertools import count

import pytest

from tests.lab.faults.scene import lab_with_npc, request
from tests.lab.kubernetes import FROM_WEB, PODS, POLICIES, Cluster
from tests.tiers import all_at_night
from tests.waiting import wait_until
from weave_lab import LabSpec

pytestmark = pytest.mark.lab

CLUSTER_POLICIES = "/apis/policy.networking.k8s.io/v1alpha2/clusternetworkpolicies"
GROUP = "239.1.1.1"
NUMBERS = count(1)


def pods_of(app):
    return {"pods": {"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": app}}}}


@pytest.fixture(scope="module")
def cluster():
    """`db` and `tenant` must not talk. The tenants themselves have no policy."""
    environment = {"EXPECT_NPC": "true", "WEAVE_FAST_PATH": "auto", "WEAVE_QUARANTINE": "0s"}
    spec = LabSpec("t-deny", 2, "10.32.0.0/12,fd00:32::/64", environment, host="kubernetes")
    with lab_with_npc(spec) as lab:
        made = Cluster(lab)
        policy = {
            "tier": "Admin",
            "priority": 1,
            "subject": pods_of("db"),
            "ingress": [{"action": "Deny", "from": [pods_of("tenant")]}],
            "egress": [{"action": "Deny", "to": [pods_of("tenant")]}],
        }
        made.request("POST", CLUSTER_POLICIES, {"metadata": {"name": "db"}, "spec": policy})
        yield made


@pytest.fixture(scope="module")
def db(cluster):
    pod = cluster.add_pod("n2", "db", "db")
    run(pod, f"ip address add {GROUP}/32 dev eth0 autojoin")
    return pod


@pytest.fixture(scope="module", params=all_at_night(["api", "mesh"], each_push=["api"]))
def source(request, cluster, db):
    restart_npc(db.node, request.param)
    return request.param


def restart_npc(node, source):
    node.kill("npc")
    node.start("npc", environment={"WEAVE_POD_SOURCE": source})
    wait_until(lambda: "has all policy rules" in weave(node, "policy", "verify"))


@contextlib.contextmanager
def without(node, *services):
    for each in services:
        node.kill(each)
    try:
        yield
    finally:
        for each in services:
            node.start(each)
        node.wait_ready()


def run(place, script):
    done = place.exec(["bash", "-ec", script])
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def weave(node, *words):
    done = node.exec(["weave", *words])
    return done.stdout + done.stderr


def start(cluster, app):
    return cluster.add_pod("n1", f"{app}-{next(NUMBERS)}", app)


def report_addresses(cluster, pod):
    status = {"podIPs": [{"ip": each} for each in pod.addresses]}
    cluster.request("PATCH", f"{PODS}/{pod.name}", {"status": status})


def send(pod, *addresses):
    run(pod, "; ".join(f"echo > /dev/udp/{each}/5432" for each in addresses))


def received(pod):
    """The datagrams that have reached a pod. It has no socket for them."""
    names = "UdpNoPorts Udp6NoPorts UdpIgnoredMulti"
    lines = run(pod, f"nstat --ignore --noupdate --zeros {names}").splitlines()[1:]
    assert len(lines) == 3
    return sum(int(line.split()[1]) for line in lines)


def answers(pod, target):
    """Whether the target answers in each family."""
    ping = "ping", "-n", "-c1", "-W0.3"
    return [pod.exec([*ping, each]).returncode == 0 for each in target.addresses]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("pods", all_at_night([10, 200], each_push=[10]))
def test_pods_that_connect_at_their_start_pass_no_deny_rule(cluster, db, source, pods):
    web = start(cluster, "web")
    for address in (*db.addresses, GROUP):
        before = received(db)
        wait_until(lambda: send(web, address) or received(db) > before)  # noqa: B023
    wait_until(lambda: all(answers(db, web)))
    before, reached = received(db), 0

    for _ in range(pods):
        tenant = start(cluster, "tenant")
        send(tenant, *db.addresses, GROUP)
        send(db, *tenant.addresses)
        report_addresses(cluster, tenant)
        reached += received(tenant)
    passed = received(db) - before

    print(f"{pods} pods, source {source}: {passed} datagrams came in, {reached} went out")
    assert (passed, reached) == (0, 0)


def test_allowed_pod_does_not_wait_for_its_status(cluster, db, source):
    """Also for a pod that no Deny rule selects."""
    name = f"shop-{source}"
    cluster.put_policy(name, FROM_WEB | {"podSelector": {"matchLabels": {"app": name}}})
    shop = cluster.add_pod("n2", name, name)

    web = start(cluster, "web")

    wait_until(lambda: all(answers(web, shop) + answers(web, db)), 5)
    assert not any(answers(start(cluster, "other"), shop))
    request(db.node, "DELETE", f"{POLICIES}/{name}")


def test_unknown_pod_waits_and_the_commands_say_why(cluster, db, source):
    known = start(cluster, "web")
    wait_until(lambda: all(answers(known, db)))

    with without(db.node, "gossip"):
        web = start(cluster, "web")
        assert not any(answers(web, db) + answers(db, web))
        assert all(answers(known, db))
        said = [weave(db.node, "policy", "explain", each, "default/db") for each in web.addresses]
        said.append(weave(db.node, "policy", "drops"))
        flows = weave(db.node, "flows", "--dropped")

    assert "no pod was known at the other end" in flows
    for each in said:
        assert "rule 1 of ClusterNetworkPolicy db, because no pod is known at" in each
    wait_until(lambda: all(answers(web, db) + answers(db, web)))


def test_nodes_and_attached_namespaces_are_not_unknown_pods(cluster, db, source):
    n1 = cluster.lab.node("n1")
    run(n1, f"ip netns add {source}; weave attach {source}")

    def attached_reaches():
        ping = "ip", "netns", "exec", source, "ping", "-c1", "-W0.3"
        return all(n1.exec([*ping, each]).returncode == 0 for each in db.addresses)

    wait_until(lambda: all(answers(n1, db)) and attached_reaches())
    restart_npc(n1, "api")
    restart_npc(db.node, source)
    assert all(answers(n1, db))
    assert attached_reaches()


def test_address_does_not_keep_the_labels_of_a_pod_that_has_ended(cluster, db, source):
    """The API server still shows that pod."""
    web = start(cluster, "web")
    report_addresses(cluster, web)
    wait_until(lambda: all(answers(web, db)))
    addresses = web.addresses

    web.node.delete_pod(web.name)
    cluster.request("PATCH", f"{PODS}/{web.name}", {"status": {"phase": "Running"}})

    for each in addresses:
        question = "policy", "explain", each, "default/db"
        for node in cluster.lab.nodes():
            wait_until(lambda: weave(node, *question).startswith("DENIED"), 5)  # noqa: B023


def test_node_that_has_missed_a_del_learns_of_it(cluster, db, source):
    ended, running = start(cluster, "web"), start(cluster, "web")
    for pod in (ended, running):
        report_addresses(cluster, pod)
    wait_until(lambda: all(answers(ended, db)))
    addresses = ended.addresses

    ended.node.delete_pod(ended.name)
    restart_npc(db.node, source)

    for each in addresses:
        question = "policy", "explain", each, "default/db"
        wait_until(lambda words=question: weave(db.node, *words).startswith("DENIED"), 5)
    assert all(answers(running, db))


def test_rule_holds_after_a_restart_of_npc_without_ipam_and_gossip(cluster, db):
    with without(db.node, "gossip", "ipam"):
        restart_npc(db.node, "api")

        assert not any(answers(start(cluster, "tenant"), db))
        assert all(answers(cluster.lab.node("n1"), db))
