"""Helm upgrades from the real image and chart of the last release, while pods talk."""

import json

import pytest

from tests.k8s import former_release
from tests.k8s.agents import agents, log, report, tainted_nodes, wait_ready, weave
from tests.k8s.cluster import ROOT, wait
from tests.k8s.plugin import plugin
from tests.k8s.residue import clean_helm_uninstall
from tests.k8s.suite.disruption import lossless
from tests.k8s.suite.policies import SPEC, put_policy
from tests.k8s.workload import Counting, address, deploy, failures, remove, running
from tests.tiers import all_at_night
from weave_model.version import VERSION

pytestmark = pytest.mark.usefixtures("clean_cluster")

CHART = str(ROOT / "build" / "images" / f"weave-net-{VERSION}.tgz")
SERVICES = ("gossip", "ipam", "router", "cni-shim", "npc")
WAYS = {
    "forward": ["upgrade --reuse-values"],
    "there and back": ["upgrade --reuse-values", "rollback"],
    "after a failure": ["upgrade --reuse-values", "rollback", "upgrade"],
}


@pytest.fixture
def former_version(cluster):
    """Installs the former release, with a policy that isolates the pods of `db`."""
    release = former_release.built()
    for node in cluster.nodes:
        node.exec("ctr", "-n", "k8s.io", "images", "import", str(release.archive), timeout_s=240)
    cluster.helm("install", "weave-net", str(release.chart))
    wait_ready(cluster)
    put_policy(cluster, SPEC)
    yield json.loads(cluster.helm("get", "metadata", "weave-net", "-ojson"))["appVersion"]
    cluster.kubectl("delete", "networkpolicy", "db")


@pytest.mark.timeout(900)
@pytest.mark.parametrize("way", all_at_night(WAYS, each_push=("forward",)))
def test_pods_talk_throughout_upgrades_and_a_rollback(cluster, former_version, way):
    deploy(cluster, "kept", 3)
    deploy(cluster, "db", 1)
    kept, isolated = running(cluster, "kept"), running(cluster, "db")
    before = _lasting(cluster)
    steps = {
        "upgrade --reuse-values": (["upgrade", "weave-net", CHART, "--reuse-values"], VERSION),
        "rollback": (["rollback", "weave-net", "1"], former_version),
        "upgrade": (["upgrade", "weave-net", CHART, "--reset-values"], VERSION),
    }

    if way == "after a failure":
        _roll_back_a_failed_upgrade(cluster, former_version)
    for step in WAYS[way]:
        command, version = steps[step]
        # Together they pass all three nodes.
        with Counting(cluster, *kept[:2]) as one, Counting(cluster, *kept[1:]) as other:
            cluster.helm(*command)
            _wait_for_version(cluster, version)
            deploy(cluster, "new", 3)
            for traffic in (one, other):
                lossless(f"helm {step}, {former_release.COMMIT}", traffic.result())

        new = running(cluster, "new")
        assert _lasting(cluster) == before, step
        assert len({address(pod) for pod in kept + isolated + new}) == 7, step
        assert failures(cluster, new, kept + new, "fetch") == [], step
        assert len(failures(cluster, new[:1], isolated, "fetch")) == 1, step
        assert [text for text in _logs(cluster) if "unreadable" in text] == [], step
        if version == VERSION:
            _check_new_agents(cluster)
        remove(cluster, "new")

    remove(cluster, "kept", "db")
    clean_helm_uninstall(cluster)


@pytest.mark.nightly
@pytest.mark.timeout(900)
def test_no_taint_of_a_former_key_stays(cluster, former_version):
    first, second = "readiness.k8s.io/weave-net", "example.com/second"
    broken = "store.type=redis,store.redis.url=unix:///run/absent.sock"

    def upgrade(key, *more):
        # Without the usual toleration of all taints, a forgotten one would keep the agent away.
        values = f"--set=kubernetes.notReadyTaint={key}", "--set-json=tolerations=[]"
        cluster.helm("upgrade", "weave-net", CHART, "--reset-values", *values, *more)

    def keys():
        nodes = cluster.get("nodes")["items"]
        return {taint["key"] for node in nodes for taint in node["spec"].get("taints", [])}

    upgrade(first, "--set", broken)
    wait("the first node has only the first key", lambda: keys() == {first}, 120)
    # This agent leaves the first key, and the next one never starts.
    upgrade(first, "--set=image.tag=absent,image.pullPolicy=Never")
    wait("an image is missing", lambda: "ErrImageNeverPull" in str(agents(cluster)), 120)
    upgrade(second, "--set", broken)
    wait("the first node has only the second key", lambda: keys() == {second}, 120)
    cluster.helm("rollback", "weave-net", "1")

    _wait_for_version(cluster, former_version)
    assert keys() == set()
    clean_helm_uninstall(cluster)


def _check_new_agents(cluster):
    assert all(VERSION in text.splitlines()[0] for text in _logs(cluster))
    assert weave(cluster, cluster.nodes[0], "--version") == f"weave {VERSION}\n"
    assert "10.244.0.0/16" in weave(cluster, cluster.nodes[0], "status")


def _roll_back_a_failed_upgrade(cluster, version):
    """The taint of the failed agent must not stay."""
    absent = "store.type=redis,store.redis.url=unix:///run/absent.sock"
    cluster.helm("upgrade", "weave-net", CHART, "--reuse-values", "--set", absent)
    wait("the first node keeps new pods away", lambda: tainted_nodes(cluster), 120)
    cluster.helm("rollback", "weave-net", "1")
    _wait_for_version(cluster, version)


def _wait_for_version(cluster, version):
    def images():
        found = (each["image"] for pod in agents(cluster) for each in pod["spec"]["containers"])
        return {name.removeprefix("docker.io/library/") for name in found}

    wait(f"all agents have {version}", lambda: images() == {f"weave-net:{version}"}, 240)
    wait_ready(cluster)
    assert {report(cluster, node)["Version"] for node in cluster.nodes} == {version}
    told = f" {version} " if version == VERSION else "its agent is older than this command"
    assert plugin(cluster, "status")[1].count(told) == 3


def _lasting(cluster):
    """What no upgrade may change: the pods with their addresses, peers, range, and the secret."""
    pods = running(cluster, "kept") + running(cluster, "db")
    return (
        {pod["metadata"]["uid"]: address(pod) for pod in pods},
        [report(cluster, node)["Router"]["Name"] for node in cluster.nodes],
        report(cluster, cluster.nodes[0])["IPAM"]["Range"],
        cluster.get("secret", "-n", "kube-system", "weave-net-mesh")["data"],
    )


def _logs(cluster):
    return [log(cluster, node, service) for node in cluster.nodes for service in SERVICES]
