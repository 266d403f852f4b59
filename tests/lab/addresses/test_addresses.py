"""Addresses of a whole cluster: a full range, and loss of state."""

from __future__ import annotations

import time

import pytest

from weave_lab import Lab, LabSpec, Node, Pod, traffic
from weave_lab.cni import CniError

pytestmark = pytest.mark.lab

TRY_AGAIN_LATER = 11


def add_until_full(node: Node) -> tuple[list[Pod], CniError]:
    """Adds pods until the range is full."""
    pods: list[Pod] = []
    for number in range(20):
        try:
            pods.append(node.add_pod(f"p{number}"))
        except CniError as error:
            return pods, error
    raise AssertionError("16 addresses are enough for 20 pods")


def test_node_can_use_the_whole_range_and_released_addresses() -> None:
    spec = LabSpec(
        name="t-full",
        nodes=3,
        address_range="10.32.0.0/28",
        environment={"WEAVE_QUARANTINE": "2s"},
        arguments={"cni-shim": ["--add-timeout=10s"]},
    )
    with Lab.up(spec) as lab:
        node = lab.node("n1")

        pods, error = add_until_full(node)

        # 16 addresses, without the first, the last, and one for each node.
        assert len(pods) == 11
        assert len({pod.address for pod in pods}) == 11
        assert error.code == TRY_AGAIN_LATER
        assert "10.32.0.0/28" in error.message

        for each in lab.nodes():
            shown = until_shown(each, "no free address is left in 10.32.0.0/28")
            assert "no free address is left in 10.32.0.0/28" in shown

        node.delete_pod("p0")
        again = node.add_pod("again")
        assert again.address not in {pod.address for pod in pods[1:]}


def until_shown(node: Node, text: str) -> str:
    """The output of `weave status` as soon as it contains `text`, or after a timeout. Advice
    appears after a few seconds."""
    deadline = time.monotonic() + 20.0
    while True:
        shown = node.exec(["weave", "status"]).stdout
        if text in shown or time.monotonic() > deadline:
            return shown
        time.sleep(0.2)


def test_no_address_is_given_twice_after_loss_of_state() -> None:
    with Lab.up(LabSpec(name="t-lost", nodes=2)) as lab:
        node = lab.node("n1")
        before = [node.add_pod(f"before{number}") for number in range(5)]
        node.kill("ipam")
        for path in (node.layout.state_dir / "ipam").iterdir():
            path.unlink()
        node.start("ipam")
        node.wait_ready()

        after = [node.add_pod(f"after{number}") for number in range(5)]

        assert len({pod.address for pod in (*before, *after)}) == 10
        assert traffic.unreachable_pairs([before[0], after[0]]) == []
