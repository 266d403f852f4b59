"""The first problem of a real node names the root cause."""

import json

import pytest

from tests.waiting import wait_until
from weave_lab import Lab, LabSpec

pytestmark = pytest.mark.lab

CLOSE = """
nft add table inet closed
nft add chain inet closed input '{ type filter hook input priority 0; }'
nft add rule inet closed input tcp dport 6783 drop
"""


def problems(node):
    return json.loads(node.exec(["weave", "report"]).stdout)["ProblemList"]


def first_cause(node):
    return next((each["Cause"] for each in problems(node)), "")


def test_list_names_a_closed_mesh_port_and_then_the_reason_of_an_exit():
    with Lab.create(LabSpec(name="t-list", nodes=2)) as lab:
        n1, _ = nodes = lab.nodes()
        for node in nodes:
            assert node.exec(["sh", "-ec", CLOSE]).returncode == 0
        for node in nodes:
            for service in ("gossip", "ipam", "router", "cni-shim"):
                node.launch(service)
        closed = "no other node answers on TCP 6783"
        wait_until(lambda: all(first_cause(each).startswith(closed) for each in nodes), 60)

        for node in nodes:
            assert node.exec(["nft", "delete", "table", "inet", "closed"]).returncode == 0
        wait_until(lambda: not any(map(problems, nodes)), 60, state=lambda: problems(n1))

        n1.stop("router")
        n1.launch("router", environment={"WEAVE_MTU": "tiny"})
        wait_until(lambda: "tiny" in first_cause(n1), state=lambda: problems(n1))
        assert first_cause(n1).startswith("router has exited: ")

        n1.start("router")
        wait_until(lambda: not problems(n1), 60, state=lambda: problems(n1))
        assert n1.exec(["test", "-e", "/run/weave/router/problems-1.json"]).returncode == 1
