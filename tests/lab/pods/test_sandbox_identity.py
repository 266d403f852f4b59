"""A path leads to another sandbox than before, because a container or the machine was restarted."""

from __future__ import annotations

import json
import secrets
import subprocess
from collections.abc import Iterator

import pytest

from weave_lab import Lab, LabSpec, Node

pytestmark = pytest.mark.lab

CONFIG = '{"cniVersion":"1.0.0","name":"weave","type":"weave-net"}'
_POWER_CUT = """
for link in $(ip -br link | cut -d' ' -f1 | cut -d@ -f1); do
  case $link in lo|eth0) ;; *) ip link del $link 2>/dev/null ;; esac
done
nft flush ruleset
ip route flush proto 84
find /run/weave -type s -delete
"""


@pytest.fixture
def node() -> Iterator[Node]:
    with Lab.up(LabSpec(name="identity", nodes=1)) as lab:
        yield lab.node("n1")


def interfaces(node: Node, sandbox: str) -> set[str]:
    listed = json.loads(node.exec(["ip", "-n", sandbox, "-j", "link"]).stdout)
    return {link["ifname"] for link in listed}


def reaches(node: Node, sandbox: str, address: str) -> bool:
    ping = ["ip", "netns", "exec", sandbox, "ping", "-n", "-c1", "-W3", address]
    return node.exec(ping).returncode == 0


def add(node: Node, path: str) -> dict[str, object]:
    environ = {
        "CNI_COMMAND": "ADD",
        "CNI_CONTAINERID": secrets.token_hex(32),
        "CNI_NETNS": path,
        "CNI_IFNAME": "eth0",
        "CNI_PATH": "/opt/cni/bin",
    }
    result: dict[str, object] = json.loads(node.runtime().call("weave-net", environ, CONFIG).stdout)
    return result


def test_sandbox_at_a_reused_path_belongs_to_its_own_pod_after_a_reboot(
    node: Node,
) -> None:
    dead = node.add_pod("p0")
    node.kill("all")
    node.exec(["ip", "netns", "del", "p0"])
    node.exec(["sh", "-c", _POWER_CUT])
    node.exec(["ip", "netns", "add", "p0"])
    node.start("all")
    node.wait_ready()

    assert interfaces(node, "p0") == {"lo"}
    result = add(node, "/run/netns/p0")

    assert "code" not in result
    assert interfaces(node, "p0") == {"lo", "eth0"}
    assert dead.address not in json.dumps(result)


def test_attach_finds_the_new_sandbox_of_a_restarted_container(
    node: Node,
) -> None:
    node.exec(["ip", "netns", "add", "plain"])
    first = node.exec(["weave", "attach", "plain"]).stdout
    inside = [*node.enter(), "ip", "netns", "exec", "plain", "sleep", "60"]
    with subprocess.Popen(inside) as last_of_the_old:
        try:
            node.exec(["ip", "netns", "del", "plain"])
            node.exec(["ip", "netns", "add", "plain"])

            again = node.exec(["weave", "attach", "plain"])

            assert (again.returncode, again.stdout) == (0, first)
            assert interfaces(node, "plain") == {"lo", "ethwe"}
        finally:
            last_of_the_old.kill()


def test_add_accepts_a_sandbox_named_by_a_process(node: Node) -> None:
    """Docker's CRI adapter names sandboxes in this way."""
    peer = node.add_pod("peer")
    node.exec(["ip", "netns", "add", "plain"])
    before = node.exec(["ls", "/run/netns"]).stdout
    inside = [*node.enter(), "nsenter", "--net=/run/netns/plain"]
    command = [*inside, "sh", "-c", "echo $$; exec sleep 60"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout
            path = f"/proc/{process.stdout.readline().strip()}/ns/net"

            result = add(node, path)

            assert path in json.dumps(result)
            assert reaches(node, "plain", peer.address)
            assert node.exec(["ls", "/run/netns"]).stdout == before
        finally:
            process.kill()
    assert add(node, "/proc/4194305/ns/net")["code"] == 8
