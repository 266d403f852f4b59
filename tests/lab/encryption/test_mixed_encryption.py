"""Nodes whose modes of encryption differ, and the command that changes them."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Mapping
from functools import partial
from itertools import combinations

import pytest

from tests.debian_kernel.underlay import captured, count, kinds
from tests.lab.encryption.encrypted_lab import (
    ONLY_SLEEVE,
    PATIENCE_S,
    encrypted_lab,
    router_of,
    sleeve,
    start,
    unstarted_lab,
    until,
    wire,
)
from tests.lab.encryption.test_encrypted_cluster import SECRET, is_lost, no_packet_lost
from weave.router.v1 import router_pb2
from weave_lab import Lab, LabSpec, Node
from weave_router.kernel.host.wireguard import WireguardDevices

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(2 * PATIENCE_S)]

OFF = {"WEAVE_ENCRYPTION": "off"}
ONE_BY_ONE = {"IPALLOC_INIT": "consensus=1"}
MARKER = b"text of a pod"
METRICS = (
    "import urllib.request as r; print(r.urlopen('http://127.0.0.1:6784/metrics').read().decode())"
)
# Datagrams to all parts of the pod range.
SWEEP = """
import itertools, socket, time
udp = socket.socket(type=socket.SOCK_DGRAM)
for part in itertools.cycle(range(32, 48)):
    udp.sendto(b"text", (f"10.{part}.0.9", 9))
    time.sleep(0.002)
"""


def wait_for_text(node: Node, text: str, command: str) -> None:
    """Returns when the command `weave` prints the text."""

    def why_not() -> str:
        done = node.exec(["weave", *command.split()], timeout_s=PATIENCE_S)
        return "" if text in done.stdout else f"no {text!r} in: {done.stdout}{done.stderr}"

    until(why_not)


def wait_until_not_ready(node: Node, reason: str) -> None:
    with router_of(node) as router:
        until(lambda: reason not in router.GetStatus(router_pb2.GetStatusRequest()).reason)
    until(lambda: not node.not_ready_reason())


def is_readable(lab: Lab, source: Node, address: str) -> bool:
    """Whether a capture between the nodes shows what the pod of this node sends."""
    with captured(wire(lab)) as frames:
        source.pod("a").exec(["ping", "-n", "-c3", "-i0.2", "-W1", "-p", MARKER.hex(), address])
    return any(MARKER in frame for frame in frames)


def test_command_turns_encryption_on_and_off_without_a_loss() -> None:
    kind = "wireguard" if WireguardDevices.is_possible() else "sleeve"
    with encrypted_lab("t-switch", SECRET, variables=OFF) as lab:
        n1, n2 = lab.nodes()
        until(partial(is_lost, n1.pod("a"), n2.pod("a")))
        assert "mtu 1390" in n1.pod("a").exec(["ip", "link", "show", "eth0"]).stdout

        with no_packet_lost(lab):
            for mode, path in (("on", f"encrypted   {kind}"), ("off", "unencrypted vxlan")):
                n1.exec(["weave", "encryption", "set", mode]).check_returncode()
                for node in (n1, n2):
                    wait_for_text(node, f"{'this node':<37} {mode} ", "encryption status")
                    wait_for_text(node, f"established {path}", "status connections")
                assert is_readable(lab, n1, n2.pod("a").address) is (mode == "off")


def test_first_agent_of_a_rollback_restores_the_traffic_after_sleeve_has_gone() -> None:
    spec = LabSpec(name="t-rollback", nodes=3, environment=ONLY_SLEEVE | {"WEAVE_PASSWORD": SECRET})
    with Lab.create(spec) as lab:
        n1, n2, n3 = lab.nodes()
        with sleeve(n1), sleeve(n2), sleeve(n3):
            start(n1, n2, n3)
            pods = [node.add_pod("a") for node in (n1, n2, n3)]
            until(partial(is_lost, pods[1], pods[2]))
        wait_for_text(n2, "waits for the process `weave_sleeve`", "status")
        assert not is_readable(lab, n2, pods[2].address)

        n1.kill("router")
        n1.launch("router", environment=OFF | {"WEAVE_SLEEVE_SOCKET": ""})

        for pair in combinations(pods, 2):
            until(partial(is_lost, *pair))
        until(n1.not_ready_reason)


def test_no_unencrypted_packet_passes_while_a_node_joins() -> None:
    with unstarted_lab("t-joins", SECRET, variables=ONE_BY_ONE) as lab:
        n1, n2 = lab.nodes()
        start(n1)
        pod = n1.add_pod("a")

        with subprocess.Popen([*pod.enter(), sys.executable, "-c", SWEEP]) as sweep:
            try:
                start(n2)
                until(partial(is_lost, pod, n2.add_pod("a")))
                assert sweep.poll() is None
            finally:
                sweep.kill()

        assert count(wire(lab), "clear") == 0, kinds(wire(lab))


def test_node_that_is_off_sends_nothing_to_those_that_are_on() -> None:
    reason = "encryption is off on the peer"
    with unstarted_lab("t-mixed", SECRET, nodes=3, variables=ONE_BY_ONE) as lab:
        n1, n2, n3 = lab.nodes()
        start(n2, environment=OFF)
        n2.add_pod("a")
        start(n1, n3)
        n1.add_pod("a")

        wait_for_text(n1, reason, "status connections")
        assert not is_readable(lab, n1, n2.pod("a").address)
        assert not is_readable(lab, n2, n1.pod("a").address)
        wait_until_not_ready(n2, "accept only encrypted packets")
        until(lambda: f"(n2)]: no encrypted packets: {reason}" not in n1.log("router"))
        wait_for_text(n1, reason, "report")
        metrics = n1.exec([sys.executable, "-c", METRICS]).stdout
        assert "weave_unencrypted_peer{" in metrics

        n1.exec(["weave", "encryption", "set", "on"]).check_returncode()

        until(n2.not_ready_reason)
        until(partial(is_lost, n2.pod("a"), n1.pod("a")))


@pytest.mark.parametrize(
    ("variables", "reason"),
    [
        ({}, "the mesh has no secret"),
        ({"WEAVE_SLEEVE_SOCKET": ""}, "the kernel has no WireGuard"),
        ({"IPALLOC_RANGE": "10.32.0.0/12,fd00:32::/48"}, "encryption leaves an MTU of 1210"),
    ],
    ids=["secret", "module", "mtu"],
)
def test_node_that_cannot_encrypt_is_not_ready(variables: Mapping[str, str], reason: str) -> None:
    if "WEAVE_SLEEVE_SOCKET" in variables and WireguardDevices.is_possible():
        pytest.skip("needs a kernel without WireGuard")
    secret = SECRET if variables else ""
    with unstarted_lab("t-unable", secret, nodes=1, variables={"WEAVE_ENCRYPTION": "on"}) as lab:
        (node,) = lab.nodes()
        node.exec(["ip", "link", "set", "eth0", "mtu", "1360"]).check_returncode()

        node.launch(environment=variables)

        wait_for_text(node, reason, "status")
        wait_until_not_ready(node, reason)
        until(lambda: reason not in node.log("router"))
