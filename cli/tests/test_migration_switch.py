"""`kubectl weave migration switch` with a cluster in memory. tests/k8s/migration has a real one."""

import copy
import json

import pytest

from weave_cli.cluster.agents import Agents
from weave_cli.cluster.parser import make_parser
from weave_cli.cluster.rig import NotAdmitted, Rig
from weave_cli.console.failure import Failure, Unusable
from weave_cli.migration import switch
from weave_cli.migration.objects import SWITCHING, is_labelled
from weave_cli.sources.kubectl import Done
from weave_kubernetes.migration import ANNOTATION

OLD, NEW = "10.32.0.5", "10.48.0.5"


def daemonset(name, **container):
    spec = {"template": {"spec": {"containers": [container]}}}
    status = {"desiredNumberScheduled": 2, "numberReady": 2}
    metadata = {"name": name, "namespace": "kube-system", "uid": name}
    return {"metadata": metadata, "spec": spec, "status": status}


def pod(name, node, address=OLD, kind="ReplicaSet", *, ready=True, **spec):
    owners = [{"kind": kind, "name": name, "uid": name, "controller": True}] if kind else []
    metadata = {"name": name, "namespace": "shop", "uid": name + address, "ownerReferences": owners}
    conditions = [{"type": "Ready", "status": str(ready)}]
    status = {"phase": "Running", "podIP": address, "conditions": conditions}
    return {"metadata": metadata, "spec": {"nodeName": node, **spec}, "status": status}


def merge(target, changes):
    for key, value in changes.items():
        if isinstance(value, dict):
            merge(target.setdefault(key, {}), value)
        elif value is None:
            target.pop(key, None)
        else:
            target[key] = value


class Cluster:
    """Answers as kubectl does. Agents follow the label, and controllers replace a pod in place."""

    def __init__(self, *pods):
        ranges = {"WEAVE_MIGRATION_FROM": "10.32.0.0/12", "IPALLOC_RANGE": "10.48.0.0/12"}
        env = [{"name": name, "value": value} for name, value in ranges.items()]
        self.daemonsets = [
            daemonset("agent", image="weave-net", command=["weave_gossip"], env=env),
            daemonset("old", image="weave-kube"),
        ]
        self.nodes = {
            name: {"metadata": {"name": name, "annotations": {}}, "spec": {}}
            for name in ("a", "b", "windows")
        }
        self.pods = [*pods, *(pod("agent", name, hostNetwork=True) for name in "ab")]
        self.held, self.silent, self.broken, self.crashing = set(), set(), set(), set()
        self.events = []
        self.controllers = []
        for name in "ab":
            self.patch(name, {}, "")

    def objects(self, kind, namespace="", name=""):
        if name:
            if self.controllers is None:
                raise Unusable("Error from server (Forbidden)")
            return self.controllers
        found = {"nodes": list(self.nodes.values()), "pods": self.pods}.get(kind, self.daemonsets)
        return copy.deepcopy(
            [o for o in found if namespace in ("", o["metadata"].get("namespace"))]
        )

    def run(self, *words, stdin=""):
        options = dict(word.partition("=")[::2] for word in words)
        match words:
            case ("get", "node", name, *_):
                return json.dumps(self.nodes[name])
            case ("get", "pods", *_):
                node = options["--field-selector"].removeprefix("spec.nodeName=")
                return json.dumps(
                    {"items": [p for p in self.pods if p["spec"]["nodeName"] == node]}
                )
            case ("patch", "node", name, *_):
                return self.patch(name, json.loads(options["--patch"]), options["--field-manager"])
        return self.evict(json.loads(stdin)["deleteOptions"]["preconditions"]["uid"])

    def patch(self, name, changes, manager):
        node = self.nodes[name]
        merge(node, changes)
        if "spec" in changes:
            self.events.append(f"{'cordon' if node['spec'] else 'uncordon'} {name}")
            fields = {"f:spec": {f"f:{key}": {} for key in node["spec"]}}
            node["metadata"]["managedFields"] = [{"manager": manager, "fieldsV1": fields}]
        state = "switched" if is_labelled(node) else "beside"
        node["metadata"]["annotations"][ANNOTATION] = "waiting: x" if name in self.silent else state

    def evict(self, uid):
        (gone,) = (each for each in self.pods if each["metadata"]["uid"] == uid)
        name, node = gone["metadata"]["name"], gone["spec"]["nodeName"]
        if name in self.held:
            raise Unusable(
                "Error from server (TooManyRequests): Cannot evict pod: disruption budget"
            )
        self.events.append(f"evict {name}")
        self.pods.remove(gone)
        for owner in gone["metadata"]["ownerReferences"]:
            address = NEW if is_labelled(self.nodes[node]) else OLD
            ready = name not in self.crashing
            self.pods.append(pod(name, node, address, owner["kind"], ready=ready))

    def check(self, node):
        self.events.append(f"test {node}")
        if node in self.broken:
            raise Failure("no answer")
        return "passed"

    def switch(self, *words, wait_s=0):
        self.events.clear()
        options = make_parser().parse_args(["migration", "switch", f"--wait={wait_s}", *words])
        return switch.Switch(self, options, self.check).run()


def test_switch_moves_node_after_node_and_only_old_pods(capsys):
    cluster = Cluster(
        pod("web", "a"),
        pod("log", "a", kind="DaemonSet"),
        pod("new", "a", NEW),
        pod("proxy", "a", hostNetwork=True),
        pod("db", "b"),
    )

    assert cluster.switch("--all") == 0

    assert cluster.events == [
        *("cordon a", "test a", "evict web", "evict log", "test a", "uncordon a"),
        *("cordon b", "test b", "evict db", "test b", "uncordon b"),
    ]
    assert "[2/2] b: done\nNext: delete the old manifest" in capsys.readouterr().out
    assert (cluster.switch("--all"), cluster.events) == (0, [])


def test_back_moves_the_new_pods():
    cluster = Cluster(pod("web", "a"))
    cluster.switch("a")

    assert cluster.switch("--all", "--back") == 0

    assert cluster.events == ["cordon a", "test a", "evict web", "test a", "uncordon a"]
    assert not is_labelled(cluster.nodes["a"])
    assert cluster.pods[-1]["status"]["podIP"] == OLD


@pytest.mark.parametrize(
    ("fault", "subject", "words", "evicted"),
    [
        ("silent", "a", "it reports waiting: x", False),
        ("broken", "a", "no answer", False),
        ("held", "web", "a PodDisruptionBudget holds shop/web", False),
        ("crashing", "web", "pods to be ready: shop/web", True),
    ],
)
def test_switch_stops_at_a_fault_until_it_is_gone(capsys, fault, subject, words, evicted):
    cluster = Cluster(pod("web", "a"), pod("db", "b"))
    getattr(cluster, fault).add(subject)

    assert cluster.switch("--all") == 1
    assert ("evict web" in cluster.events) == evicted
    assert cluster.switch("b", "a") == 1
    assert capsys.readouterr().err.count(words) == 2
    assert not is_labelled(cluster.nodes["b"])

    getattr(cluster, fault).clear()
    for each in cluster.pods:
        each["status"]["conditions"][0]["status"] = "True"
    assert cluster.switch("--all") == 0
    assert "unschedulable" not in json.dumps([each["spec"] for each in cluster.nodes.values()])
    assert SWITCHING not in json.dumps(cluster.nodes)


def test_pod_that_was_not_ready_before_holds_nothing_up():
    cluster = Cluster(pod("web", "a", ready=False))
    cluster.crashing.add("web")

    assert cluster.switch("a") == 0


@pytest.mark.parametrize("has_begun", [False, True])
def test_cordon_of_the_user_stays(has_begun):
    cluster = Cluster(pod("web", "a"))
    if has_begun:
        cluster.held.add("web")
        cluster.switch("a")
        cluster.held.clear()
        cluster.patch("a", {"spec": {"unschedulable": None}}, "kubectl")
    cluster.patch("a", {"spec": {"unschedulable": True}}, "kubectl")

    assert cluster.switch("a") == 0

    assert cluster.events == ["test a", "evict web", "test a"]


@pytest.mark.parametrize(
    ("special", "option"),
    [
        (pod("x", "a", kind=""), "--force"),
        (pod("x", "a", volumes=[{"emptyDir": {}}]), "--delete-emptydir-data"),
    ],
)
def test_nothing_is_evicted_while_a_loss_is_not_allowed(capsys, special, option):
    cluster = Cluster(pod("web", "a"), special)

    assert cluster.switch("a") == 1

    assert cluster.events == ["cordon a", "test a", "uncordon a"]
    assert option in capsys.readouterr().err
    assert (cluster.switch("a", option), "evict x" in cluster.events) == (0, True)


def test_static_pod_is_named(capsys):
    static = pod("x", "a", kind="Node")
    static["metadata"]["annotations"] = {"kubernetes.io/config.mirror": "1"}

    assert Cluster(static).switch("a", "--force") == 1
    assert "static pods again: shop/x" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("words", "daemonsets", "cause"),
    [
        ([], 2, "names of nodes, or --all"),
        (["a", "--all"], 2, "names of nodes, or --all"),
        (["a", "c"], 2, "there is no node c"),
        (["a", "windows"], 2, "no agent of weave-net runs on windows"),
        (["a", "--back"], 1, "old network is gone"),
        (["a"], 0, "no migration is in progress"),
    ],
)
def test_wrong_request_changes_nothing(words, daemonsets, cause):
    cluster = Cluster()
    del cluster.daemonsets[daemonsets:]
    before = copy.deepcopy(cluster.nodes)

    with pytest.raises(Unusable, match=cause):
        cluster.switch(*words)

    assert cluster.nodes == before


def network_test(monkeypatch, pods, faults=(), deaf=""):
    """The test of node a, whose pods do not reach the address `deaf`."""

    def ask(*_, stdin, **__):
        return Done(0, json.dumps(["no answer" * (p[1] == deaf) for p in json.loads(stdin)]), "")

    cluster = Cluster()
    cluster.daemonsets[0] |= {"kind": "DaemonSet"}
    cluster.daemonsets[0]["spec"]["selector"] = {}
    listed = cluster.objects
    cluster.objects = lambda kind, *_, **__: listed(kind)
    cluster.python, cluster.another = ask, lambda: cluster
    for each in pods:
        each["status"]["podIPs"] = [{"ip": each["status"]["podIP"]}]
    monkeypatch.setattr(Rig, "create", lambda *_: ["10.96.0.9"])
    monkeypatch.setattr(Rig, "started", lambda _: (pods, faults))
    monkeypatch.setattr(Rig, "require_rights", lambda _: None)
    monkeypatch.setattr(Rig, "remove", lambda _: None)
    options = make_parser().parse_args(["migration", "switch", "a", "--wait=0"])
    return options.ask(Agents(cluster, options), options)


@pytest.mark.parametrize(
    ("own", "faults", "deaf", "words"),
    [
        (NEW, [], "", "5 probes passed between pods of a (new), b (old)"),
        (NEW, [NotAdmitted("c is full")], "", "5 probes passed"),
        (NEW, [], NEW, f"from b, TCP to a ({NEW}): no answer"),
        (NEW, [], OLD, f"from a, full-size UDP to b ({OLD}): no answer"),
        (NEW, [], "10.96.0.9", "TCP to a Service (10.96.0.9): no answer"),
        (NEW, ["c: no sandbox"], "", "did not start: c: no sandbox"),
        ("10.32.0.6", [], "", "got the other network"),
    ],
)
def test_network_is_tested_in_both_directions(monkeypatch, capsys, own, faults, deaf, words):
    status = network_test(monkeypatch, [pod("x", "a", own), pod("y", "b")], faults, deaf)

    assert words in "".join(capsys.readouterr())
    assert status == ("passed" not in words)


@pytest.mark.parametrize(
    ("kind", "controllers", "status"),
    [
        ("ReplicaSet", [{"spec": {"replicas": 1}}], 1),
        ("ReplicaSet", [{"spec": {"replicas": 5}}], 1),
        ("ReplicaSet", [{"spec": {}}], 1),
        ("ReplicaSet", None, 1),
        ("ReplicaSet", [{"spec": {"replicas": 0}}], 0),
        ("ReplicaSet", [], 0),
        ("StatefulSet", [{"metadata": {"deletionTimestamp": "now"}, "spec": {"replicas": 1}}], 0),
        ("DaemonSet", [{"status": {"desiredNumberScheduled": 0}}], 0),
        ("Job", None, 0),
    ],
)
def test_switch_stops_if_a_controller_lacks_a_pod_that_it_wants(capsys, kind, controllers, status):
    cluster = Cluster(pod("web", "a", kind=kind), pod("db", "b"))
    cluster.controllers = controllers and [{"metadata": {}} | each for each in controllers]
    evict = cluster.evict

    def evict_for_good(uid):
        evict(uid)
        cluster.pods[:] = [each for each in cluster.pods if each["metadata"]["name"] != "web"]

    cluster.evict = evict_for_good

    assert cluster.switch("--all") == status

    assert ("evict db" in cluster.events) is not bool(status)
    assert ("shop/ReplicaSet/web has 0 of 1 pods" in capsys.readouterr().err) is bool(status)


@pytest.mark.parametrize(
    ("answer", "status"),
    [
        (': admission webhook "virt" denied the request: evacuation has begun', 0),
        (" (Forbidden): unable to create new content, because it is being terminated", 0),
        (" (InternalError): failed calling webhook", 0),
        (' (Forbidden): User "a" cannot create resource "pods/eviction"', 1),
    ],
)
def test_refused_eviction_is_repeated_unless_a_right_is_missing(
    monkeypatch, capsys, answer, status
):
    monkeypatch.setattr(switch, "PAUSE_S", 0)
    cluster = Cluster(pod("web", "a"))

    def refuse_once(_):
        del cluster.evict
        raise Unusable(f"Error from server{answer}")

    cluster.evict = refuse_once

    assert cluster.switch("a", wait_s=60) == status
    assert answer in "".join(capsys.readouterr())
