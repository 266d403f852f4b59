"""The state of one node comes to another, as with a copied disk: no address is given twice."""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Iterator

import pytest

from tests.lab.addresses.new_blocks import wait_until_routed
from weave_lab import Lab, LabSpec, Node, traffic
from weave_lab.errors import LabError
from weave_lab.services import SERVICES

pytestmark = pytest.mark.lab

# A busy machine starts services slowly; the awaited events come within seconds.
PATIENCE_S = 60.0


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab.up(LabSpec(name="t-copied", nodes=3)) as lab:
        yield lab


def peer_name(node: Node) -> str:
    name: str = json.loads(node.exec(["weave", "report"]).stdout)["Router"]["Name"]
    return name


def copy_state(source: Node, target: Node) -> None:
    """Puts the files of one node in the place of another's."""
    for service in SERVICES:
        here, there = (node.layout.state_dir / service.folder for node in (source, target))
        subprocess.run(["rm", "-rf", there], check=True)
        subprocess.run(["cp", "-a", here, there], check=True)


def test_a_node_with_pods_stays_itself_when_its_state_is_overwritten(lab: Lab) -> None:
    n1, n2, n3 = lab.nodes()
    here, there, far = n2.add_pod("a"), n3.add_pod("b"), n1.add_pod("c")
    names = [peer_name(node) for node in lab.nodes()]

    n3.kill()
    copy_state(n2, n3)
    n3.start()
    n3.wait_ready()
    added = [node.add_pod(f"new{number}") for node in (n2, n3) for number in range(5)]

    assert [peer_name(node) for node in lab.nodes()] == names
    pods = [here, there, far, *added]
    assert len({pod.address for pod in pods}) == len(pods)
    assert traffic.unreachable_pairs([here, there, far]) == []
    wait_until_routed([here, there, far, added[0], added[-1]])
    assert "copied from another machine" in n3.log("gossip")


def forget(node: Node) -> None:
    """Takes away what a reboot takes away."""
    for device in ("vxlan-6784", "vxlan6-6784", "weave"):
        node.exec(["ip", "link", "delete", device])
    node.exec(["nft", "flush", "ruleset"])


def until_told(node: Node, what: str) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while what not in (said := node.exec(["weave", "status"]).stdout):
        assert time.monotonic() < deadline, said
        time.sleep(0.2)


def test_neither_node_adds_pods_while_both_have_one_identity(lab: Lab) -> None:
    _, original, copy = lab.nodes()
    for pod in copy.pods():
        copy.delete_pod(pod.name)
    copy.kill()
    forget(copy)
    copy_state(original, copy)
    copy.start()

    for node in (original, copy):
        until_told(node, "another machine uses")
        assert node.not_ready_reason() is not None
        # A node that is not ready may also remove its network configuration.
        with pytest.raises(LabError, match=r"another machine uses|has no network configuration"):
            node.add_pod("during")

    # The remedy of docs/recovery.md.
    copy.kill()
    forget(copy)
    for service in SERVICES:
        copy.exec(["sh", "-c", f"rm -rf /var/lib/weave/{service.folder}/*"])
    copy.start()
    for node in (original, copy):
        node.wait_ready(2 * PATIENCE_S)
    assert peer_name(original) != peer_name(copy)
    assert original.add_pod("after").address != copy.add_pod("after").address
