"""`kubectl weave check` with a cluster in memory. tests/k8s/suite/laptop*.py send the packets."""

import contextlib
import json
import socket
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from cli.tests.test_cluster import cluster, item
from tests.k8s.plugin import results
from weave.diagnosis.v1.diagnosis_pb2 import WhyResponse
from weave.npc.v1.npc_pb2 import ExplainResponse
from weave.router.v1.router_pb2 import ListGroupsResponse
from weave_cli.cluster import check, probe
from weave_cli.cluster.status import Summary
from weave_cli.console.failure import Unusable
from weave_cli.sources.kubectl import Done, Kubectl
from weave_kubernetes.testing.service_account import write_account

__all__ = ["cluster"]

HOSTS = {"n1": ["192.0.2.1", "2001:db8::1"], "n2": ["192.0.2.2", "2001:db8::2"]}
SERVICE = ["10.96.0.9", "fd01::9"]


@pytest.fixture
def world(cluster, node, monkeypatch):  # noqa: C901 - its functions are the cluster
    """Two healthy nodes with both families. `fault` gets the asking pod and a probe."""

    def start(spec):
        node, number = spec["spec"]["nodeName"], len(made.pods) + 1
        ips = [{"ip": f"10.32.0.{number}"}, {"ip": f"fd00::{number}"}]
        status = made.statuses.get(node, {"phase": "Running", "podIPs": ips})
        made.pods.append(spec | {"status": status})

    def run(_, verb, *words, stdin="", **options):
        if verb != "create":
            return '{"items": []}'
        given = json.loads(stdin)
        for each in given.get("items", [given]):
            if made.refuses(each):
                raise Unusable("forbidden")
            each["metadata"]["namespace"] = "net"
            if "--dry-run=server" in words:
                continue
            if each["kind"] == "Pod":
                start(each)
            if each["kind"] == "Service":
                each["spec"] |= {"clusterIPs": SERVICE, "ports": [{"nodePort": 30001}]}
                cluster.objects.append(each)
        return ""

    def python(_, where, source, *words, stdin="", **options):
        if words[0] == "ask":
            asked = [(where[0], *each) for each in json.loads(stdin)]
            made.probes += asked
            return Done(0, json.dumps([made.fault(*each) for each in asked]), "")
        return Done(0, "10.96.0.1 443\n", "")

    def reach(agent):
        off = made.no_multicast.get(agent, "")
        node.answers["router", "ListGroups"] = ListGroupsResponse(off=off)

    def objects(self, kind, namespace="", name="", labels="", fields=""):
        return made.pods if "check" in labels else listed(self, kind, namespace, name, labels)

    def ask(*words):
        status, text = cluster.run("check", "--node=n1", "--node=n2", "--skip=addresses", *words)
        return status, results(text), text

    made = SimpleNamespace(pods=[], probes=[], statuses={}, no_multicast={}, check=ask)
    made.fault, made.refuses = lambda *_: "", lambda _: False
    for agent in cluster.objects[:2]:
        agent["status"]["hostIPs"] = [{"ip": each} for each in HOSTS[agent["spec"]["nodeName"]]]
        agent["spec"]["containers"][0]["env"] = [{"name": "WEAVE_MULTICAST", "value": "true"}]
    endpoints = {"daemonEndpoints": {"kubeletEndpoint": {"Port": 10251}}}
    cluster.objects.append(item("Node", "n2", status=endpoints))
    healthy = {node: Summary([], "ready", ranges=["10.32.0.0/12"]) for node in HOSTS}
    cluster.diagnosis["Why"] = lambda _: [
        WhyResponse(verdict="VERDICT_FAILS", conclusion=["the rule"])
    ]
    cluster.reach, listed = reach, Kubectl.objects
    monkeypatch.setattr(check, "summaries", lambda _: healthy)
    for name, method in (("run", run), ("python", python), ("objects", objects)):
        monkeypatch.setattr(Kubectl, name, method)
    return made


def unusual(found):
    return {name: word for name, word in found.items() if word not in ("ok", "skip")}


def test_healthy_cluster_passes_and_the_last_line_names_what_was_not_tried(world):
    status, found, text = world.check("--skip=dns")

    tried = {each[2:4] for each in world.probes}
    last = next(line for line in text.splitlines() if line.startswith("Not tried"))
    assert (status, unusual(found)) == (0, {})
    assert {("192.0.2.1", 10250), ("2001:db8::2", 10251), ("2001:db8::2", 30001)} <= tried
    assert all(each in last for each in ("dns", "host ports", "egress policies", "outside"))


@pytest.mark.parametrize(
    ("name", "fault"),
    [
        ("node-to-pod", lambda pod, _, address, *__: pod == "a1" and address == "fd00::2"),
        ("pod-to-node", lambda pod, _, address, *__: "check" in pod and address == "192.0.2.2"),
        ("api-server", lambda pod, _, address, *__: pod.endswith("-1") and address == "10.96.0.1"),
        ("nodeport", lambda _, __, address, port, ___: (address, port) == ("192.0.2.2", 30001)),
    ],
)
def test_fault_with_a_node_at_one_end_is_found(world, name, fault):
    world.fault = lambda *asked: "no answer" * fault(*asked)

    status, found, text = world.check()

    assert (status, unusual(found)) == (1, {name: "FAIL"})
    assert "why: the rule" in text


def test_kubelet_that_no_node_reaches_is_no_fault_of_the_pod_network(world):
    world.fault = lambda _, __, ___, port, ____: "no answer" * (port == 10251)

    status, found, text = world.check()

    assert (status, unusual(found)) == (2, {"pod-to-node": "?"})
    assert "n1 itself does not reach" in text


def test_pod_without_ipv6_is_not_asked_for_it(world):
    world.statuses["n2"] = {"phase": "Running", "podIPs": [{"ip": "10.32.0.2"}]}
    world.fault = lambda pod, _, to, *__: "unsupported" * (pod.endswith("-1") and ":" in to)

    status, _, text = world.check()

    assert status == 2
    assert "not checked: IPv6 of n2, whose pod has none" in text


def test_quota_without_node_ports_leaves_the_other_checks(world):
    world.refuses = lambda each: each["spec"].get("type") == "NodePort"

    status, found, _ = world.check()

    assert (status, unusual(found)) == (2, {"nodeport": "?"})


@pytest.mark.parametrize("full", ["n1", "n2"])
@pytest.mark.parametrize("reason", ["OutOfpods", "OutOfcpu", "Evicted"])
def test_full_node_is_no_fault(world, full, reason):
    world.statuses[full] = {"phase": "Failed", "reason": reason, "message": "it was rejected"}
    # Only the pod itself is behind the Service.
    world.fault = lambda _, kind, to, *__: "itself" * (full == "n1" and to in SERVICE)

    status, found, text = world.check()

    assert (status, found["pods"]) == (2, "?")
    assert "FAIL" not in found.values()
    assert f"not checked: {full}, whose kubelet refuses the pod ({reason}): it was" in text


@pytest.mark.parametrize(("has_minimum", "cpu"), [(False, "0"), (True, "10m")])
def test_pods_request_nothing_where_that_is_allowed(world, has_minimum, cpu):
    world.refuses = lambda each: has_minimum and '"cpu": "0"' in json.dumps(each)

    status, _, _ = world.check()

    requests = {
        each["spec"]["containers"][0]["resources"]["requests"]["cpu"] for each in world.pods
    }
    assert (status, requests) == (0, {cpu})


@pytest.mark.parametrize(("agents", "result"), [(["a1", "a2"], "skip"), (["a2"], "?")])
def test_kernel_without_multicast_is_no_fault(world, agents, result):
    world.no_multicast = dict.fromkeys(agents, "it needs `dup` of nftables")
    crosses = lambda pod, name: pod.endswith("-1") or name.endswith("-1")  # noqa: E731
    world.fault = lambda pod, kind, _, __, name: (
        "no answer" * (kind == "udp" and crosses(pod, name))
    )

    _, found, text = world.check("--parallel=1")

    assert found["multicast"] == result
    assert "it needs `dup` of nftables" in text


def test_router_is_asked_in_words_that_the_command_knows(pods, weave):
    pods.answers["router", "ListGroups"] = ListGroupsResponse(off="no dup")

    assert (
        json.loads(weave("status", "multicast", "--output=json").out)["multicast"]["off"]
        == "no dup"
    )


def test_api_server_must_answer_in_tls(tmp_path):
    tls = write_account(tmp_path, "127.0.0.1", "")
    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor() as pool:
        asked = *server.getsockname(), ""
        answered = pool.submit(probe._handshake, *asked)
        with contextlib.suppress(OSError):
            tls.wrap_socket(server.accept()[0], server_side=True).close()
        cut = pool.submit(probe._handshake, *asked)
        server.accept()[0].close()

        assert answered.result() == ""
        assert isinstance(cut.exception(), OSError)


@pytest.mark.parametrize(
    ("policy", "result"),
    [("NetworkPolicy net/allow-all", "?"), ("", "FAIL"), pytest.param(None, "FAIL", id="no npc")],
)
def test_open_port_is_a_fault_unless_a_policy_of_the_user_allows_it(
    world, cluster, node, policy, result
):
    for agent in cluster.objects[:2]:
        agent["spec"]["containers"][0]["env"].append({"name": "EXPECT_NPC", "value": "true"})
    world.fault = lambda _, kind, *__: "it passes" * (kind == "blocked")
    direction = {"name": "ingress", "allowed": True, "policy": policy}
    node.answers["npc", "Explain"] = ExplainResponse(allowed=True, directions=[direction])
    if policy is None:
        node.down("npc")

    assert world.check()[1]["policy"] == result
