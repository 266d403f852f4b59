"""A running cluster changes its store, and loses its Redis."""

import json
import tempfile
from pathlib import Path

import pytest

from tests.lab.kubernetes import PODS, cluster_with_npc, pod_object
from tests.waiting import wait_until
from weave_lab import LabError
from weave_runtime.testing import RedisServer

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]


@pytest.fixture
def redis():
    with tempfile.TemporaryDirectory(prefix="weave-") as folder:
        Path(folder).chmod(0o755)
        server = RedisServer(Path(folder))
        server.start(unixsocketperm="666")
        yield server
        server.kill()


def roll_out(lab, url):
    for node in lab.nodes():
        for name in ("npc", "all"):
            node.stop(name)
        for name in ("npc", "all"):
            node.launch(name, environment={"WEAVE_STORE_URL": url})
        node.wait_ready()


def add_pod(cluster, node, name, app):
    """Its object gets the address, as from a kubelet. Without its store, npc needs that."""
    pod = cluster.add_pod(node, name, app)
    status = {"phase": "Running", "podIP": pod.address, "podIPs": [{"ip": pod.address}]}
    cluster.request("PUT", f"{PODS}/{name}", pod_object(node, name, app) | {"status": status})
    return pod


def report_of(node):
    return json.loads(node.exec(["weave", "report"]).stdout)


def reaches(pod, other):
    return not pod.exec(["ping", "-c1", "-W1", other.address]).returncode


@pytest.mark.nightly
def test_pods_keep_addresses_and_policies_when_the_store_changes(redis):
    with cluster_with_npc("t-stores", 2, {}) as cluster:
        lab = cluster.lab
        db = add_pod(cluster, "n1", "db", "db")
        stranger = add_pod(cluster, "n2", "stranger", "other")
        webs = [add_pod(cluster, "n2", "web", "web")]
        names = [report_of(node)["Router"]["Name"] for node in lab.nodes()]
        assert not reaches(stranger, db)

        for number, url in enumerate((redis.url, "")):
            roll_out(lab, url)
            # As the manual demands before a return to SQLite.
            for node in lab.nodes() if url else ():
                node.exec(["sh", "-c", "rm /var/lib/weave/*/state.db*"])
            webs += [add_pod(cluster, on, f"web-{on}-{number}", "web") for on in ("n1", "n2")]

            wait_until(lambda webs=webs: all(reaches(each, db) for each in webs))
            assert not reaches(stranger, db)
            assert len({each.address for each in (db, stranger, *webs)}) == len(webs) + 2
            assert [report_of(node)["Router"]["Name"] for node in lab.nodes()] == names
            for node in lab.nodes():
                assert node.exec(["weave", "ipam", "check"]).stdout == ""


def test_remedies_name_redis_while_it_is_down(redis):
    with cluster_with_npc("t-redis", 1, {"WEAVE_STORE_URL": redis.url}) as cluster:
        node = cluster.lab.node("n1")
        web, db = (cluster.add_pod("n1", name, name) for name in ("web", "db"))
        owners = f"ipam:{report_of(node)['Router']['Name']}", "gossip:n1", "npc:n1", "router:n1"
        assert {*redis.ask("keys", "*").split()} == {f"weave:{each}:state" for each in owners}

        redis.kill()

        with pytest.raises(LabError):
            cluster.add_pod("n1", "late", "web")
        assert reaches(web, db)
        assert_remedies_name_redis(node)
        for name in ("npc", "router", "ipam", "gossip"):
            node.kill(name)
            node.launch(name)
            wait_until(lambda name=name: node.service_process(name) is None, 60)
            assert name in assert_remedies_name_redis(node)


def assert_remedies_name_redis(node):
    """Returns the services that name it."""
    problems = report_of(node)["ProblemList"]
    found = [each for each in problems if "redis.sock" in each["Cause"]]
    assert problems[0] in found, problems
    assert all(each["Remedy"].startswith("Start Redis") for each in found), problems
    return {each["Service"] for each in found}
