"""The fast path of a kernel without tcx leaves room for other programs (docs/adr/0022)."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.lab.encryption.encrypted_lab import PATIENCE_S, start
from tests.lab.fast_path.test_fast_path import ON, SIZE, fast_path, host_port, programs, uses
from tests.lab.pods.test_chained_plugins import REFERENCE_DIR, configured
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node, Pod
from weave_lab.cni import Sandbox
from weave_lab.traffic import transfer

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2 * PATIENCE_S)]

OLD_KERNEL = {**ON, "PYTHONPATH": str(Path(__file__).parent / "without_tcx")}
LIMITED = "limited"


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    # No test waits until the ports of new pods are free.
    environment = {**OLD_KERNEL, "WEAVE_FAST_PATH_DELAY": "1h"}
    with Lab.create(LabSpec(name="t-fast-old", nodes=1, environment=environment)) as lab:
        made = lab.node("n1")
        start(made)
        shutil.copy(REFERENCE_DIR / "bandwidth", made.layout.bin_dir)
        wait_until(lambda: not fast_path(made)["Reason"], PATIENCE_S)
        yield made


@pytest.fixture(scope="module")
def pods(node: Node) -> list[Pod]:
    return [node.add_pod("a"), node.add_pod("b")]


def qdiscs(node: Node) -> list[str]:
    """The queueing disciplines of all devices, without those that the kernel adds."""
    shown = node.exec(["tc", "qdisc"]).stdout.splitlines()
    return [line for line in shown if "noqueue" not in line]


def test_the_plugin_bandwidth_can_limit_a_new_pod(node: Node, pods: list[Pod]) -> None:
    port = host_port(node, pods[0])
    wait_until(lambda: port in fast_path(node)["LeftAlone"], PATIENCE_S)
    node.exec(["ip", "netns", "add", LIMITED])
    sandbox = Sandbox(pod=LIMITED, container_id=LIMITED, netns=f"/run/netns/{LIMITED}")

    node.runtime().add(configured("bandwidth"), sandbox)

    assert any("ingress" in line for line in qdiscs(node))


def test_pods_without_a_limit_use_it_later(node: Node, pods: list[Pod]) -> None:
    limits = [line for line in qdiscs(node) if "clsact" not in line]
    node.stop("router")
    start(node, environment={**OLD_KERNEL, "WEAVE_FAST_PATH_DELAY": "1s"})
    wait_until(lambda: all(programs(node, host_port(node, pod)) for pod in pods), PATIENCE_S)

    uses(node, "Local", lambda: transfer(pods[0], pods[1], SIZE))

    assert [line for line in qdiscs(node) if "clsact" not in line] == limits


def test_nothing_of_it_is_left_after_a_reset(node: Node) -> None:
    assert any("clsact" in line for line in qdiscs(node))

    node.exec(["weave", "reset", "--force"])

    assert not any("clsact" in line for line in qdiscs(node))
