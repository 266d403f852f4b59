"""Two installations with other values than the defaults. The last test of each removes it."""

from __future__ import annotations

import contextlib
import json
import re

import pytest

import weave_client
from tests.authority import Authority
from tests.k8s import fast_path, proxy, redis_image, viewing
from tests.k8s.agents import agents, all_ready, install, wait_ready
from tests.k8s.cluster import HOST, PODS, Cluster, wait
from tests.k8s.elsewhere import RedisElsewhere
from tests.k8s.monitoring import FETCH, operator_kinds, scraped
from tests.k8s.residue import clean_helm_uninstall, cleaning_up
from tests.k8s.workload import addresses, deploy, failures, remove, running
from tests.otlp import collecting, whole_add

# The services router, gossip and ipam.
METRICS_OF_LOOPBACK = (6784, 6786, 6787)
TAINT = "example.com/network"
SYSTEM = ("-n", "kube-system")


class TestDualStackWithMonitoringAndRedisOnEachNode:
    @pytest.fixture(scope="class", autouse=True)
    @staticmethod
    def installed(cluster):
        """Six pods run, and the traces of an ADD have reached their receiver."""
        for node in cluster.nodes:
            cluster.kubectl("taint", "node", node.name, f"{TAINT}=:NoSchedule", "--overwrite")
        values = {
            "ipam": {"ranges": [PODS, "fd00:6784::/48"]},
            "kubernetes": {"startupTaint": TAINT},
            "log": {"format": "json"},
            "fastPath": "auto",
            "metrics": {"enabled": True, "podMonitor": {"enabled": True, "interval": "10s"}},
            # The receiver ends before the tests. Traces that cannot be sent must do no harm.
            "otlpEndpoint": f"http://{HOST}:4317",
            "store": {"type": "redis", "redis": {"image": redis_image.NAME}},
            "extraEnv": [{"name": "WEAVE_TEST", "value": "given"}],
            **viewing.VALUES,
        }
        spans = []
        with operator_kinds(cluster), cleaning_up(cluster):
            with collecting(f"{HOST}:4317", spans.append):
                install(cluster, values)
                deploy(cluster, "both", 6, probed=True)
                wait("all spans of an ADD have arrived", lambda: whole_add(list(spans)), 30)
            yield

    def test_metrics_reach_the_configured_receivers(self, cluster):
        pages = scraped(cluster)

        assert set(pages) == {node.name for node in cluster.nodes}
        assert all("weave_connections" in page for page in pages.values())
        for node in cluster.nodes:
            for port in METRICS_OF_LOOPBACK:
                url = f"http://127.0.0.1:{port}/metrics"
                page = node.exec("/usr/bin/python3", "-c", FETCH, url)
                assert "# TYPE weave_" in page, (node.name, port)

    def test_pods_reach_each_other_in_both_families(self, cluster):
        pods = running(cluster, "both")

        assert [len(addresses(pod)) for pod in pods] == [2] * 6
        assert failures(cluster, pods, pods, "ping", "fetch") == []

    def test_startup_taint_is_removed(self, cluster):
        taints = [node["spec"].get("taints", []) for node in cluster.get("nodes")["items"]]

        assert TAINT not in {item["key"] for items in taints for item in items}

    def test_services_get_the_variables_and_log_json(self, cluster):
        command = [*SYSTEM, agents(cluster)[0]["metadata"]["name"], "-c", "ipam"]

        assert cluster.kubectl("exec", *command, "--", "printenv", "WEAVE_TEST") == "given\n"
        assert all(json.loads(line) for line in cluster.kubectl("logs", *command).splitlines())

    def test_user_with_the_read_only_role_can_look_and_nothing_else(self, cluster):
        with viewing.bound_role(cluster):
            viewing.check_questions(cluster, running(cluster, "both"))
            viewing.check_limits(cluster)

    def test_connections_through_a_service_take_the_fast_path(self, cluster):
        pods = running(cluster, "both")

        wait("known connections have a fast path", lambda: fast_path.is_on(cluster), 30)

        assert failures(cluster, pods, pods, "fetch") == []
        for mode in proxy.MODES:
            fast_path.download_through_service(cluster, "both", mode)
        assert len(running(cluster, "both")) == len(pods)
        assert all_ready(cluster)

    def test_state_outlives_a_killed_redis(self, cluster):
        for node in cluster.nodes:
            # The process ids are those of the node's PID namespace.
            node.exec("pkill", "-9", "-f", "^redis-server")
        wait_ready(cluster)
        deploy(cluster, "later", 3)
        pods = running(cluster, "both") + running(cluster, "later")

        assert failures(cluster, pods, pods, "fetch") == []
        assert len({each for pod in pods for each in addresses(pod)}) == 2 * 9

    def test_uninstall_leaves_nothing(self, cluster):
        remove(cluster, "both", "later")

        clean_helm_uninstall(cluster)


@pytest.mark.nightly
class TestRemoteClientsAndOneExternalRedis:
    @pytest.fixture(scope="class", autouse=True)
    @staticmethod
    def redis(cluster, tmp_path_factory):
        """Its address contains a password and comes from a Secret."""
        values = {
            "store": {"type": "redis", "redis": {"existingSecret": "state"}},
            "api": {"remote": {"enabled": True, "existingSecret": "nodes"}},
            "web": {"enabled": True, "existingSecret": "page"},
        }
        with RedisElsewhere(tmp_path_factory.mktemp("redis")) as redis, cleaning_up(cluster):
            url = f"--from-literal=url={redis.url}"
            cluster.kubectl("create", "secret", *SYSTEM, "generic", "state", url)
            install(cluster, values)
            deploy(cluster, "listed", 3)
            yield redis

    def test_remote_clients_are_served_when_their_secret_arrives(self, cluster, tmp_path):
        """The network does not wait for the Secret. The page is such a client."""
        authority = Authority()
        authority.write(tmp_path / "nodes", "nodes", hosts=("weave-net",))
        authority.write(tmp_path / "page", "page")
        certificates = weave_client.Certificates(tmp_path / "page", server_name="weave-net")

        for name in ("nodes", "page"):
            files = [f"--from-file={path}" for path in (tmp_path / name).iterdir()]
            cluster.kubectl("create", "secret", *SYSTEM, "generic", name, *files)
        # The kubelet copies a Secret once a minute, and whenever its pod changes.
        cluster.kubectl("annotate", "pods", *SYSTEM, "--all", "example.com/changed=yes")

        wait("all nodes serve clients", lambda: len(_listed(cluster, certificates)) == 3, 180)
        wait("the page shows all pods", lambda: _pods_on_page(cluster) == [1, 1, 1], 120)

    def test_no_object_shows_the_password(self, cluster, redis):
        assert redis.password not in cluster.kubectl("get", "daemonset,pods", *SYSTEM, "-oyaml")

    def test_new_agents_find_their_state(self, cluster, redis):
        cluster.kubectl("delete", "pods", *SYSTEM, "-l", "name=weave-net")
        wait("all agents have found their state", lambda: all_ready(cluster), 240)
        deploy(cluster, "later", 3)
        pods = running(cluster, "listed") + running(cluster, "later")

        owners = [key.split(":")[1] for key in redis.names()]
        assert sorted(owners) == sorted(["gossip", "ipam", "npc", "router"] * len(cluster.nodes))
        assert failures(cluster, pods, pods, "fetch") == []

    def test_uninstall_leaves_nothing(self, cluster, redis):
        remove(cluster, "listed", "later")

        clean_helm_uninstall(cluster)

        assert redis.names() == []


def _pods_on_page(cluster: Cluster) -> list[int]:
    """The numbers of pods on the nodes."""
    page = ["-n", "kube-system", "deployment/weave-net-web"]
    address = re.search("http://.*/", cluster.kubectl("logs", *page, check=False))
    if not address:
        return []
    fetch = (
        f"from urllib.request import urlopen; print(urlopen('{address[0]}now/0').read().decode())"
    )
    state = json.loads(cluster.kubectl("exec", *page, "--", "python3", "-c", fetch))
    return [node["pods"] for node in state["nodes"]]


def _listed(cluster: Cluster, certificates: weave_client.Certificates) -> list[str]:
    """The pods of the deployment `listed`, as the nodes tell a client on another machine."""
    pods: list[str] = []
    for node in cluster.nodes:
        address = f"{node.address}:6790"
        with (
            contextlib.suppress(weave_client.ServiceError),
            weave_client.Node(address, certificates) as client,
        ):
            pods += [each.pod for each in client.allocations() if "/listed-" in each.pod]
    return pods
