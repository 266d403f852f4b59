"""An unknown host floods the mesh port, and a restarted peer still gets its links."""

from __future__ import annotations

import subprocess
import sys
import time

import pytest

from weave_lab import Lab, LabSpec, Node

pytestmark = pytest.mark.lab

# The whole machine shares tables of the kernel. So the flood has only 600 connections a second and
# this time limit. A busy machine needs most of it to start the peer.
FLOOD_S = 30.0
FLOOD = """
import collections, socket, sys, time
end, kept = time.monotonic() + float(sys.argv[1]), collections.deque(maxlen=1000)
print("begun", flush=True)
while time.monotonic() < end:
    for host in sys.argv[2:]:
        each = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
        each.setblocking(False)
        each.connect_ex((host, 6783))
        if len(kept) == kept.maxlen:
            kept.popleft().close()
        kept.append(each)
    time.sleep(0.01)
"""


def links(node: Node) -> int:
    shown = node.exec(["weave", "status", "connections"]).stdout
    return sum(" established" in line for line in shown.splitlines())


def test_restarted_peer_gets_its_links_while_another_host_floods_the_mesh_port() -> None:
    environment = {"WEAVE_PASSWORD": "a-long-shared-secret", "WEAVE_ENCRYPTION": "off"}
    spec = LabSpec(name="t-flood", nodes=3, environment=environment)
    with Lab.up(spec) as lab:
        hosts = [host for node in lab.nodes() for host in addresses(node)]
        command = ["ip", "netns", "exec", lab.layout.wire_netns, sys.executable, "-c", FLOOD]
        with subprocess.Popen(
            [*command, str(FLOOD_S), *hosts], stdout=subprocess.PIPE, text=True
        ) as flood:
            assert flood.stdout is not None
            assert flood.stdout.readline() == "begun\n"
            node = lab.node("n2")
            node.kill("gossip")
            node.start("gossip")
            while links(node) < 2 and flood.poll() is None:
                time.sleep(0.1)
            was_flooded = flood.poll() is None
            flood.kill()

        assert was_flooded, node.exec(["weave", "status", "connections"]).stdout


def addresses(node: Node) -> list[str]:
    """The node's IPv4 and IPv6 addresses on the underlay."""
    shown = node.exec(["ip", "-o", "address", "show", "dev", "eth0", "scope", "global"]).stdout
    return [line.split()[3].partition("/")[0] for line in shown.splitlines()]
