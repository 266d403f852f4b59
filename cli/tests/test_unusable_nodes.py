"""`kubectl weave` names why a node cannot run pods. tests/k8s/suite has real runtimes."""

import json

import pytest

from cli.tests.test_check import world
from cli.tests.test_cluster import cluster, failing, item
from weave.diagnosis.v1 import diagnosis_pb2 as pb
from weave_cli.sources.kubectl import Kubectl

__all__ = ["cluster", "world"]

NO_PLUGIN = (
    "Failed to create pod sandbox: rpc error: code = Unknown desc = failed to setup network for"
    ' sandbox "5e1f": plugin type="weave-net" failed (add): failed to find plugin "{}" in path [{}]'
)
NO_NETWORK = (
    "container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady"
    " message:Network plugin returns error: "
)
CRI_O = "no CNI configuration file in {}. Has your network provider started?"
PAST = "2020-01-01T00:00:00Z"


@pytest.fixture(autouse=True)
def healthy(cluster):
    cluster.summary = pb.Summary(ready=True, version="1", attachments=0)
    cluster.diagnosis["GetSummary"] = lambda _: [pb.GetSummaryResponse(summary=cluster.summary)]
    folders = {"cni-bin": "/opt/cni/bin", "cni-conf": "/etc/cni/net.d"}
    for agent in cluster.objects[:2]:
        agent["spec"]["volumes"] = [
            {"name": k, "hostPath": {"path": v}} for k, v in folders.items()
        ]


def status(cluster):
    return cluster.run("status", "--node=n1", "--node=n2")


def waiting(since=PAST):
    pod = item("Pod", "new", status={"phase": "Pending"}, nodeName="n1")
    pod["metadata"]["uid"] = "1"
    sandbox = {"type": "PodReadyToStartContainers", "status": "False", "lastTransitionTime": since}
    pod["status"]["conditions"] = [sandbox]
    return pod


def event(message, uid="1", reason="FailedCreatePodSandBox"):
    return item("Event", "e") | {
        "message": message,
        "reason": reason,
        "involvedObject": {"uid": uid},
    }


def with_addresses(name, *addresses):
    listed = [{"type": "InternalIP", "address": each} for each in addresses]
    return item("Node", name, status={"addresses": listed})


@pytest.mark.parametrize(
    ("plugin", "path", "advice"),
    [
        ("weave-net", "/usr/lib/cni", "cni.binDir=/usr/lib/cni"),
        ("loopback", "/usr/libexec/cni/ /x", "cni.binDir=/usr/libexec/cni"),
        ("istio-cni", "/x /opt/cni/bin/", "does not find the plugin istio-cni in /opt/cni/bin"),
    ],
)
def test_status_names_the_plugin_folder(cluster, plugin, path, advice):
    cluster.objects += waiting(), event(NO_PLUGIN.format(plugin, path))

    code, text = status(cluster)

    assert code == 1
    assert advice in text
    assert "n2: " not in text


def test_status_suspects_the_folder_after_the_event_has_expired(cluster):
    cluster.objects.append(waiting())

    code, text = status(cluster)

    assert code == 1
    assert "cni.binDir" in text


@pytest.mark.parametrize(
    "objects",
    [
        [waiting("2999-01-01T00:00:00Z"), event(NO_PLUGIN.format("weave-net", "/x"), uid="gone")],
        [waiting(), event('secret "a" not found', reason="FailedMount")],
    ],
)
def test_status_ignores_events_of_former_pods_and_other_causes(cluster, objects):
    cluster.objects += objects

    code, text = status(cluster)

    assert code == 0
    assert "No pod of n1, n2 uses weave-net" in text


@pytest.mark.parametrize(
    ("message", "advice"),
    [
        (NO_NETWORK + "cni plugin not initialized", "cni.confDir"),
        (NO_NETWORK + CRI_O.format("/etc/k8s/net.d/"), "cni.confDir=/etc/k8s/net.d"),
        (NO_NETWORK + CRI_O.format("/etc/cni/net.d/"), "cni.binDir"),
        ("PLEG is not healthy", "its Node is not ready: PLEG is not healthy"),
    ],
)
def test_status_explains_a_node_that_is_not_ready(cluster, message, advice):
    conditions = [{"type": "Ready", "status": "False", "message": message}]
    cluster.objects.append(item("Node", "n1", status={"conditions": conditions}))

    code, text = status(cluster)
    cluster.summary.ready = False

    assert code == 1
    assert advice in text
    assert "cni." not in status(cluster)[1]


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (["10.0.2.15"], ["10.0.2.15"]),
        (["fd17::15"], ["fd17:0::15"]),
        (["10.0.2.15", "fd17::1"], ["10.0.2.15", "fd17::2"]),
    ],
)
def test_status_names_a_shared_address_although_exec_fails(cluster, one, other):
    cluster.reach = failing("all", "unable to upgrade connection: pod does not exist")
    cluster.objects += with_addresses("n1", *one), with_addresses("n2", *other)

    assert f"n2: the Nodes n1, n2 share the address {one[0]}: " in status(cluster)[1]


def test_virtual_address_beside_an_own_one_is_no_problem(cluster):
    virtual = "192.0.2.9"
    cluster.objects.append(with_addresses("n1", virtual, "192.0.2.1"))
    cluster.objects.append(with_addresses("n2", virtual, "fd17::2"))

    assert status(cluster)[0] == 0


def test_node_without_a_machine_does_not_make_its_successor_unready(cluster):
    dead = with_addresses("gone", "192.0.2.1")
    dead["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    cluster.objects += with_addresses("n1", "192.0.2.1"), dead

    assert status(cluster)[0] == 0


def test_missing_plugin_of_a_second_network_is_no_fault_of_the_node(cluster):
    message = NO_PLUGIN.format("macvlan", "/opt/cni/bin").replace("weave-net", "multus")
    cluster.objects += waiting(), event(message)

    assert status(cluster)[0] == 0


def test_slow_pod_is_no_suspicion_during_a_migration(cluster):
    variable = {"name": "WEAVE_MIGRATION_FROM", "value": "10.244.0.0/16"}
    cluster.objects[0]["spec"]["containers"] = [{"name": "weave", "env": [variable]}]
    cluster.objects.append(waiting())

    assert status(cluster)[0] == 0


def test_status_quotes_the_last_words_of_a_container(cluster):
    cluster.summary.ready = False
    router = {"name": "router", "ready": False, "state": {"waiting": {"reason": "BackOff"}}}
    router["lastState"] = {"terminated": {"message": "the kernel lacks CONFIG_NF_TABLES"}}
    cluster.objects[0]["status"]["containerStatuses"].append(router)

    assert "router: BackOff: the kernel lacks CONFIG_NF_TABLES" in status(cluster)[1]


def test_check_names_the_plugin_folder(world, monkeypatch):
    world.statuses["n2"] = {"phase": "Failed"}
    events, run = json.dumps({"items": [event(NO_PLUGIN.format("weave-net", "/x"))]}), Kubectl.run
    monkeypatch.setattr(Kubectl, "run", lambda *a, **k: events if "get" in a else run(*a, **k))

    assert "cni.binDir=/x" in world.check()[2]


def test_check_fails_if_a_pod_gets_another_network(world):
    world.statuses["n2"] = {"phase": "Running", "podIPs": [{"ip": "10.88.0.2"}]}

    _, found, text = world.check()

    assert found["pods"] == "FAIL"
    assert "cni.confDir" in text


@pytest.mark.parametrize(
    ("address", "start", "code"),
    [("10.88.0.2", "2021", 1), ("10.88.0.2", "2019", 0), ("10.32.0.2", "2021", 0)],
)
def test_status_finds_a_new_pod_in_another_network(cluster, address, start, code):
    cluster.summary.ranges.append("10.32.0.0/12")
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": PAST}
    cluster.objects[0]["status"]["conditions"] = [ready]
    runs = {"phase": "Running", "podIPs": [{"ip": address}], "startTime": start + PAST[4:]}
    cluster.objects.append(item("Pod", "new", status=runs, nodeName="n1"))

    found, text = cluster.run("status", "--node=n1")

    assert (found, "cni.confDir" in text) == (code, bool(code))
