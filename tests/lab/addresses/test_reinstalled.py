"""A node that was off while the others were reinstalled returns with its old state."""

from __future__ import annotations

import time

import pytest

from tests.lab.addresses.new_blocks import wait_until_routed
from weave_lab import Lab, LabSpec, Node
from weave_lab.layout import LabLayout
from weave_lab.spec import DEFAULT_RANGE

pytestmark = pytest.mark.lab

TIMEOUT_S = 60.0
# A power cut removes devices, rules and routes. State files stay.
_POWER_OFF = """
for device in vxlan-6784 vxlan6-6784 weave; do ip link delete $device 2>/dev/null; done
nft flush ruleset
ip route flush proto 84
ip rule del pref 84 2>/dev/null; true
"""


def own_address(node: Node) -> str:
    """The node's own overlay address in ipam."""
    shown = node.exec(["weave", "ps", "weave:expose"]).stdout.split()
    return shown[-1].partition("/")[0] if shown else ""


def kernel_address(node: Node) -> str:
    """The node's own overlay address in the kernel."""
    shown = node.exec(["ip", "-4", "-o", "address", "show", "dev", "weave"]).stdout.split()
    return next((word.partition("/")[0] for word in shown if word.startswith("10.")), "")


def power_off(node: Node) -> None:
    node.kill()
    node.exec(["sh", "-c", _POWER_OFF])


def is_answered(node: Node, address: str) -> bool:
    """Whether the node itself reaches a pod."""
    return node.exec(["ping", "-c1", "-W1", address]).returncode == 0


def up(name: str, address_range: str = DEFAULT_RANGE) -> Lab:
    """Three nodes that agree on their ring through a shared value, as on Kubernetes."""
    shared = LabLayout(name).disk_dir / "shared"
    environment = {
        "IPALLOC_INIT": "coordination",
        "WEAVE_COORDINATION": f"file:{shared}/coordination.json",
    }
    lab = Lab.create(LabSpec(name, 3, address_range, environment))
    try:
        shared.mkdir()
        shared.chmod(0o777)
        lab.start()
    except BaseException:
        lab.down()
        raise
    return lab


def test_node_takes_another_overlay_address_when_it_returns_into_a_new_cluster() -> None:
    with up("t-new-ring") as lab:
        by_address = {own_address(node): node for node in lab.nodes()}
        returning = by_address.pop("10.32.0.1")
        others = list(by_address.values())
        for node in lab.nodes():
            power_off(node)
        for path in (lab.layout.disk_dir / "shared").iterdir():
            path.unlink()
        for node in others:
            node.exec(["sh", "-c", "rm -rf /var/lib/weave/*/*"])
            node.launch()
        for node in others:
            node.wait_ready()
        assert "10.32.0.1" in {own_address(node) for node in others}

        returning.start()
        returning.wait_ready()
        deadline = time.monotonic() + TIMEOUT_S
        while len({kernel_address(node) for node in lab.nodes()}) < 3:
            assert time.monotonic() < deadline, returning.log("router")[-2000:]
            time.sleep(0.2)
        pods = [node.add_pod(f"after-{node.name}") for node in lab.nodes()]

        wait_until_routed(pods)
        while unanswered := [
            (node.name, pod.name)
            for node in lab.nodes()
            for pod in pods
            if not is_answered(node, pod.address)
        ]:
            assert time.monotonic() < deadline, unanswered
        assert kernel_address(returning) == own_address(returning)
        assert returning.exec(["weave", "ipam", "check"]).stdout == ""
