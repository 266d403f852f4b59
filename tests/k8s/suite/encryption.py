"""An installation that encrypts all packets of pods between nodes, also if the kernel cannot."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from tests.k8s import figures
from tests.k8s.agents import CHART, install, kill_processes, wait_ready, weave
from tests.k8s.clear_packets import counting
from tests.k8s.cluster import ROOT, Cluster, run, wait
from tests.k8s.residue import clean_helm_uninstall
from tests.k8s.workload import (
    Object,
    across,
    address,
    deploy,
    failures,
    netns_of,
    node_of,
    remove,
    running,
)
from weave_lab.flows import Flow, FlowCount, sending
from weave_router.kernel.host.wireguard import WireguardDevices

pytestmark = pytest.mark.usefixtures("clean_cluster")

INTERVAL_S, PATIENCE_S = 0.05, 30


@pytest.fixture
def passed() -> Iterator[Callable[[str], int]]:
    with counting(run) as counted:
        yield counted


def test_no_unencrypted_packet_of_a_pod_leaves_a_node(
    cluster: Cluster, passed: Callable[[str], int]
) -> None:
    is_sleeve = not WireguardDevices.is_possible()
    install(cluster, {"encryption": "on"})
    # Without the routes of weave-net, a node sent packets for pods of earlier tests to its gateway.
    before = passed("to_gateway")
    deploy(cluster, "private", 3)
    pods = running(cluster, "private")

    assert failures(cluster, pods, pods, "ping", "fetch") == []
    path = f"encrypted   {'sleeve' if is_sleeve else 'wireguard'}"
    for node in cluster.nodes:
        assert weave(cluster, node, "status", "connections").count(path) == 2

    with _pinging(cluster, *across(pods)) as ping:
        killed = kill_processes(cluster, "weave_sleeve")
        wait("pods reach each other", lambda: not failures(cluster, pods, pods, "ping"))
        lost = ping().lost
    assert killed == (len(cluster.nodes) if is_sleeve else 0)
    figures.note("pings lost while sleeve was killed on all nodes", str(lost))
    assert lost == 0

    assert passed("encrypted") > 0
    assert passed("unencrypted") == 0
    assert passed("to_gateway") == before
    remove(cluster, "private")
    clean_helm_uninstall(cluster)


@pytest.mark.nightly
def test_upgrades_turn_encryption_on_and_off_without_a_loss(
    cluster: Cluster, passed: Callable[[str], int]
) -> None:
    install(cluster, {})
    deploy(cluster, "private", 3)
    pods = running(cluster, "private")

    for mode in ("on", "off"):
        with _pinging(cluster, *across(pods)) as ping:
            _upgrade(cluster, mode)
            assert ping().lost == 0, mode
        before = passed("unencrypted")
        assert failures(cluster, pods, pods, "ping") == []
        assert (passed("unencrypted") > before) is (mode == "off")

    remove(cluster, "private")
    clean_helm_uninstall(cluster)


def _upgrade(cluster: Cluster, mode: str) -> None:
    def has_changed() -> bool:
        lines = weave(cluster, cluster.nodes[0], "encryption", "status").splitlines()
        return all(f" {mode} " in line for line in lines[: len(cluster.nodes)])

    cluster.helm("upgrade", "weave-net", str(ROOT / CHART), f"--set-string=encryption={mode}")
    wait_ready(cluster, timeout_s=240)
    wait(f"all nodes are {mode}", has_changed)


@contextmanager
def _pinging(cluster: Cluster, near: Object, far: Object) -> Iterator[Callable[[], FlowCount]]:
    """Pings a pod of another node. Call the result once: it waits for late answers."""
    node = node_of(cluster, near)
    netns = ["nsenter", f"--net={netns_of(node, address(near))}"]
    flow = Flow("near", "far", [*node.enter(), *netns], address(far))
    with sending([flow], INTERVAL_S, PATIENCE_S) as stop:
        yield lambda: stop()[0]
