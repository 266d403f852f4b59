"""Installations with other values than the defaults. Each is used and removed again."""

from __future__ import annotations

import contextlib
import json
import re
from pathlib import Path

import pytest

import weave_client
from tests.authority import Authority
from tests.k8s import fast_path, proxy, redis_image
from tests.k8s.agents import agents, all_ready, install, wait_ready
from tests.k8s.cluster import HOST, PODS, Cluster, wait
from tests.k8s.elsewhere import RedisElsewhere
from tests.k8s.monitoring import FETCH, operator_kinds, scraped
from tests.k8s.residue import clean_helm_uninstall
from tests.k8s.workload import addresses, deploy, failures, remove, running
from tests.otlp import Received, collecting, whole_add

# The services router, gossip and ipam.
METRICS_OF_LOOPBACK = (6784, 6786, 6787)

pytestmark = pytest.mark.usefixtures("clean_cluster")


def test_install_with_two_address_families_and_a_startup_taint(cluster: Cluster) -> None:
    taint = "example.com/network"
    for node in cluster.nodes:
        cluster.kubectl("taint", "node", node.name, f"{taint}=:NoSchedule", "--overwrite")
    values = {
        "ipam": {"ranges": [PODS, "fd00:6784::/48"]},
        "kubernetes": {"startupTaint": taint},
        "log": {"format": "json"},
        "fastPath": "auto",
        # Nothing listens on this address. Traces that cannot be sent must do no harm.
        "otlpEndpoint": "http://127.0.0.1:4317",
        "extraEnv": [{"name": "WEAVE_TEST", "value": "given"}],
    }

    install(cluster, values)
    deploy(cluster, "both", 6, probed=True)
    pods = running(cluster, "both")

    assert all(len(addresses(pod)) == 2 for pod in pods)
    assert failures(cluster, pods, pods, "ping", "fetch") == []
    taints = [node["spec"].get("taints", []) for node in cluster.get("nodes")["items"]]
    assert taint not in {item["key"] for items in taints for item in items}
    agent = agents(cluster)[0]["metadata"]["name"]
    command = ["-n", "kube-system", agent, "-c", "ipam"]
    printed = cluster.kubectl("exec", *command, "--", "printenv", "WEAVE_TEST")
    assert printed.strip() == "given"
    assert all(json.loads(line) for line in cluster.kubectl("logs", *command).splitlines())
    assert all_ready(cluster)
    wait("known connections have a fast path", lambda: fast_path.is_on(cluster), 30)
    assert failures(cluster, pods, pods, "fetch") == []
    for mode in proxy.MODES:
        fast_path.download_through_service(cluster, "both", mode)
    assert len(running(cluster, "both")) == len(pods)
    remove(cluster, "both")
    clean_helm_uninstall(cluster)


def test_metrics_and_traces_reach_the_configured_receivers(cluster: Cluster) -> None:
    spans: list[Received] = []
    values = {
        "metrics": {"enabled": True, "podMonitor": {"enabled": True, "interval": "10s"}},
        "otlpEndpoint": f"http://{HOST}:4317",
    }

    with operator_kinds(cluster):
        with collecting(f"{HOST}:4317", spans.append):
            install(cluster, values)
            deploy(cluster, "seen", 3)
            wait("all spans of an ADD have arrived", lambda: whole_add(list(spans)), 30)

        pages = scraped(cluster)
        assert set(pages) == {node.name for node in cluster.nodes}
        assert all("weave_connections" in page for page in pages.values())
        for node in cluster.nodes:
            for port in METRICS_OF_LOOPBACK:
                url = f"http://127.0.0.1:{port}/metrics"
                page = node.exec("/usr/bin/python3", "-c", FETCH, url)
                assert "# TYPE weave_" in page, (node.name, port)
        remove(cluster, "seen")
        clean_helm_uninstall(cluster)


def test_remote_clients_are_served_when_their_secret_arrives(
    cluster: Cluster, tmp_path: Path
) -> None:
    """The network does not wait for the Secret. The page is such a client."""
    names = ("nodes", "page")
    authority = Authority()
    authority.write(tmp_path / "nodes", "nodes", hosts=("weave-net",))
    authority.write(tmp_path / "page", "page")
    certificates = weave_client.Certificates(tmp_path / "page", server_name="weave-net")
    values = {
        "api": {"remote": {"enabled": True, "existingSecret": "nodes"}},
        "web": {"enabled": True, "existingSecret": "page"},
    }

    install(cluster, values)
    deploy(cluster, "listed", 3)
    for name in names:
        files = [f"--from-file={path}" for path in (tmp_path / name).iterdir()]
        cluster.kubectl("create", "secret", "-n", "kube-system", "generic", name, *files)

    # The kubelet copies the Secret in its next round.
    wait("all nodes serve remote clients", lambda: len(_listed(cluster, certificates)) == 3, 180)
    wait("the page shows the pods of all nodes", lambda: _pods_on_page(cluster) == [1, 1, 1], 120)
    remove(cluster, "listed")
    clean_helm_uninstall(cluster)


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


def test_state_can_be_in_a_redis_on_each_node(cluster: Cluster) -> None:
    install(cluster, {"store": {"type": "redis", "redis": {"image": redis_image.NAME}}})
    deploy(cluster, "kept", 6)
    pods = running(cluster, "kept")

    for node in cluster.nodes:
        # The process ids are those of the node's PID namespace.
        node.exec("pkill", "-9", "-f", "^redis-server")
    wait_ready(cluster)
    deploy(cluster, "later", 3)
    later = running(cluster, "later")

    assert failures(cluster, pods + later, pods + later, "fetch") == []
    addresses_of = [addresses(pod)[0] for pod in pods + later]
    assert len(set(addresses_of)) == len(addresses_of)
    remove(cluster, "kept")
    remove(cluster, "later")
    clean_helm_uninstall(cluster)


def test_state_of_all_nodes_can_be_in_one_external_redis(cluster: Cluster, tmp_path: Path) -> None:
    """The address contains a password and comes from a Secret."""
    with RedisElsewhere(tmp_path) as redis:
        secret = ["secret", "-n", "kube-system", "generic", "state"]
        cluster.kubectl("create", *secret, f"--from-literal=url={redis.url}")
        install(cluster, {"store": {"type": "redis", "redis": {"existingSecret": "state"}}})
        deploy(cluster, "kept", 6)
        pods = running(cluster, "kept")
        shown = cluster.kubectl("get", "daemonset,pods", "-n", "kube-system", "-o", "yaml")

        cluster.kubectl("rollout", "restart", "-n", "kube-system", "daemonset/weave-net")
        wait("all agents have found their state", lambda: all_ready(cluster), 240)
        deploy(cluster, "later", 3)
        later = running(cluster, "later")

        assert redis.password not in shown
        owners = [key.split(":")[1] for key in redis.names()]
        assert sorted(owners) == sorted(["gossip", "ipam", "npc", "router"] * len(cluster.nodes))
        assert failures(cluster, pods + later, pods + later, "fetch") == []
        remove(cluster, "kept")
        remove(cluster, "later")
        clean_helm_uninstall(cluster)
        assert redis.names() == []
