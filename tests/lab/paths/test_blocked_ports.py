"""Unencrypted packets take the spare port while a firewall blocks UDP 6784, and come back."""

from __future__ import annotations

import pytest

from tests.kernel.namespaces import Netns
from tests.kernel.packets import udp_socket
from tests.lab.encryption.encrypted_lab import PATIENCE_S
from tests.lab.paths.blocked_ports import blocked, wait_for_port
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec
from weave_lab.traffic import flowing, transfer
from weave_router.core.rules.closed_ports import SPARE_PORT, TUNNEL_PORT

pytestmark = pytest.mark.lab

_INTERVAL_S, _LATE_S = 0.01, 10.0
_TAKEN = "cannot find a way around blocked ports"


def test_packets_take_the_spare_port_and_come_back_without_a_loss() -> None:
    """The fast path is on if the kernel can, and a router starts again on the way."""
    fast = {"WEAVE_FAST_PATH": "auto", "WEAVE_FAST_PATH_DELAY": "1s"}
    with Lab.up(LabSpec(name="t-ports", nodes=2, environment=fast)) as lab:
        n1, n2 = lab.nodes()
        here, there = n1.add_pod("a"), n2.add_pod("a")
        wait_for_port(n1, n2, TUNNEL_PORT)

        with blocked(lab, n1, n2) as open_again:
            wait_for_port(n1, n2, SPARE_PORT)
            transfer(there, here, 20 << 20)
            connections = n1.exec(["weave", "status", "connections"]).stdout
            status = n1.exec(["weave", "status"]).stdout
            with flowing([(here, there), (there, here)], _INTERVAL_S, _LATE_S) as stop:
                n1.kill("router")
                n1.start("router")
                n1.wait_ready()
                wait_for_port(n1, n2, SPARE_PORT)
                open_again()
                wait_for_port(n1, n2, TUNNEL_PORT)
                counts = stop()

        assert "port=6783" in connections
        assert "UDP 6783 on 1 of 1 paths" in status
        assert [each.lost for each in counts] == [0, 0], counts
        assert "port 6783" not in n1.exec(["bridge", "fdb", "show"]).stdout
        assert "using UDP 6783" in n2.log("router")
        assert "Drift" not in n2.exec(["weave", "status"]).stdout


def test_router_takes_the_spare_port_when_another_program_has_left_it() -> None:
    with Lab.up(LabSpec(name="t-taken", nodes=2)) as lab:
        n1, n2 = lab.nodes()
        n1.add_pod("a")
        n2.add_pod("a")
        n1.kill("router")
        # The kernel closes the socket when the last thread has ended.
        wait_until(lambda: not n1.exec(["ss", "-Hlun", f"sport = {SPARE_PORT}"]).stdout)
        with udp_socket(Netns(n1.layout.netns), SPARE_PORT):
            n1.start("router")
            wait_until(lambda: _TAKEN in n1.exec(["weave", "status"]).stdout, PATIENCE_S)

        wait_until(lambda: f"solved: {_TAKEN}" in n1.log("router"), PATIENCE_S)

        assert _TAKEN not in n1.exec(["weave", "status"]).stdout
        with blocked(lab, n1, n2):
            wait_for_port(n1, n2, SPARE_PORT)
