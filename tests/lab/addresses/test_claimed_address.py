"""A node that lost its disk returns as a new peer with the address of the old one."""

from __future__ import annotations

import pytest

from tests.lab.addresses.test_reinstalled import power_off
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node, Pod, traffic

pytestmark = pytest.mark.lab

ROUNDS = 4


def cause_round(node: Node, number: int) -> None:
    """Makes the router compare everything, by a change that it must undo."""
    address = f"192.0.2.{number}"
    node.exec(["ip", "address", "add", f"{address}/32", "dev", "weave"])
    wait_until(lambda: address not in node.exec(["ip", "address", "show", "dev", "weave"]).stdout)


def test_pods_of_a_new_peer_are_reachable_while_the_old_peer_is_known() -> None:
    with Lab.up(LabSpec(name="claimed", nodes=3)) as lab:
        n1, n3 = lab.node("n1"), lab.node("n3")
        here = n1.add_pod("here")
        n3.add_pod("lost")
        power_off(n3)
        n3.exec(["sh", "-c", "rm -rf /var/lib/weave/*/*"])
        n3.start()
        n3.wait_ready()
        there: Pod = n3.add_pod("there")
        wait_until(lambda: not traffic.unreachable_pairs([here, there]))

        with traffic.flowing([(here, there)], 0.05) as stop:
            for number in range(ROUNDS):
                cause_round(n1, number)
            (flow,) = stop()

        assert flow.lost == 0
        assert "all claim the address 10.99.0.3" in n1.exec(["weave", "status"]).stdout
