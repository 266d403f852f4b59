"""Options of the first release."""

from __future__ import annotations

import sys

import pytest

from tests.waiting import wait_until
from weave_lab import Lab, LabSpec

pytestmark = pytest.mark.lab

GET = "import sys, urllib.request as r; print(r.urlopen(sys.argv[1]).read().decode())"


@pytest.fixture(scope="module")
def lab():
    with Lab.up(LabSpec(name="t-former-names", nodes=1)) as running:
        yield running


def metrics(node, port):
    command = [sys.executable, "-c", GET, f"http://127.0.0.1:{port}/metrics"]
    wait_until(lambda: node.exec(command).returncode == 0)
    return node.exec(command).stdout


def test_router_serves_its_metrics_on_a_second_port(lab):
    node = lab.node("n1")
    node.stop("router")

    node.start("router", arguments=["--metrics-addr=127.0.0.1:7001"])

    assert "\nweave_router_ready " in metrics(node, 7001)
    assert "--metrics-addr is a former option: give it to gossip and ipam" in node.log("router")


def test_gossip_has_its_former_variables_and_metric(lab):
    node = lab.node("n1")
    node.stop("gossip")
    former = {
        "WEAVE_SOCKET_PATH": "/run/weave/gossip/api.sock",
        "WEAVE_HTTP_ADDR": "127.0.0.1:7002",
    }

    node.start("gossip", environment=former)

    assert "\nweave_gossip_connection_terminations_total 0.0" in metrics(node, 7002)
    assert "WEAVE_HTTP_ADDR is a former name: set WEAVE_GOSSIP_HTTP_ADDR" in node.log("gossip")
