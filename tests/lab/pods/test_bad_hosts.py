"""ADD and DEL on a host with a full disk or a hanging service."""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Iterator

import pytest

from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node
from weave_lab.errors import LabError

pytestmark = pytest.mark.lab

# Puts the state on a small disk that the test can fill.
SMALL_DISK = """
cp -a /var/lib/weave /tmp/state
mount -t tmpfs -o size=8m tmpfs /var/lib/weave
cp -a /tmp/state/. /var/lib/weave
rm -r /tmp/state
"""
FILLER = "/var/lib/weave/filler"
SERVICES = ("gossip", "ipam", "router", "cni-shim")
ADD_TIMEOUT_S = 4
ADD = {
    "CNI_COMMAND": "ADD",
    "CNI_CONTAINERID": "c1",
    "CNI_NETNS": "/run/netns/plain",
    "CNI_IFNAME": "eth0",
    "CNI_PATH": "/opt/cni/bin",
}
CONFIG = '{"cniVersion":"1.0.0","name":"weave","type":"weave-net"}'


@pytest.fixture
def node() -> Iterator[Node]:
    """A node without running services."""
    lab = Lab.create(LabSpec(name="trouble", nodes=1))
    try:
        yield lab.node("n1")
    finally:
        lab.down()


def code_of_add(node: Node, name: str) -> int:
    """The CNI error code, or 0 if the pod was added."""
    try:
        node.add_pod(name)
    except LabError as error:
        return int(str(error).partition("code ")[2].partition(":")[0])
    return 0


def test_del_succeeds_on_a_full_disk(node: Node) -> None:
    node.exec(["sh", "-ec", SMALL_DISK])
    node.launch()
    node.wait_ready()
    address = node.add_pod("a").address
    processes = [node.service_process(name) for name in SERVICES]
    node.exec(["dd", "if=/dev/zero", f"of={FILLER}", "bs=64k"])

    added = code_of_add(node, "b")
    node.delete_pod("a")

    assert added in (0, 11)
    assert [node.service_process(name) for name in SERVICES] == processes
    node.exec(["rm", FILLER])
    wait_until(lambda: address not in node.exec(["weave", "ps"]).stdout)
    wait_until(lambda: code_of_add(node, "c") == 0)


@pytest.mark.parametrize("service", ["ipam", "router"])
def test_add_ends_in_time_while_a_service_hangs(node: Node, service: str) -> None:
    node.launch(environment={"WEAVE_ADD_TIMEOUT": f"{ADD_TIMEOUT_S}s"})
    node.wait_ready()
    node.exec(["ip", "netns", "add", "plain"])
    process = node.service_process(service)
    assert process
    os.kill(process.pid, signal.SIGSTOP)
    try:
        began = time.monotonic()
        outcome = node.runtime().call("weave-net", ADD, CONFIG)
        took_s = time.monotonic() - began
    finally:
        os.kill(process.pid, signal.SIGCONT)

    assert json.loads(outcome.stdout)["code"] == 11
    assert took_s < 2 * ADD_TIMEOUT_S
