"""What the tests of Docker, podman and names have in common."""

from __future__ import annotations

import contextlib
import sys
from dataclasses import dataclass

from tests.lab.encryption import encrypted_lab
from tests.lab.multicast.members import DUAL_STACK
from tests.waiting import wait_until
from weave.host.v1 import host_pb2
from weave.ipam.v1 import ipam_pb2
from weave_client import Node as Client
from weave_lab import Node, cgroups
from weave_lab.command import run
from weave_lab.engines import isolate, shell

SERVER = "busybox nc -ll -p 80 -e echo hello"
_ASK = """
import sys, dns.message, dns.query
name, kind, protocol = sys.argv[1:]
answer = getattr(dns.query, protocol)(dns.message.make_query(name, kind), "169.254.1.1", 5)
print(answer.rcode().name, *sorted(str(each) for rrset in answer.answer for each in rrset))
"""


@contextlib.contextmanager
def plain_hosts(name, **more):
    """Two hosts with encryption and both families, closed as after `weave launch`."""
    variables = {**DUAL_STACK, "WEAVE_PUBLISHED_ONLY": "true", **more}
    with encrypted_lab.unstarted_lab(name, "a-long-secret-for-plain-hosts", 2, variables) as lab:
        for node in lab.nodes():
            isolate(node)
            node.launch("host")
        encrypted_lab.start(*lab.nodes())
        encrypted_lab.wait(lab, encrypted_lab.is_encrypted)
        for node in lab.nodes():
            node.start("host")
        yield lab
        for node in lab.nodes():
            assert "Traceback" not in node.log("host")


@dataclass
class Container:
    """Runs this machine's programs in the network namespace of a container."""

    node: Node
    name: str
    engine: str = "docker"

    def enter(self):
        pid = shell(self.node, f"{self.engine} inspect -f '{{{{.State.Pid}}}}' {self.name}")
        assert int(pid), f"{self.name} does not run"
        return ["nsenter", f"--target={pid}", "--net", "--"]

    def exec(self, argv):
        return run([*self.enter(), *argv])


def start(node, name, options="", engine="docker"):
    """Starts a container that says hello at port 80."""
    parent = cgroups.parent(node.layout.lab)
    own = "--dns 169.254.1.1" if engine == "docker" else f"--cgroup-parent {parent}"
    common = f"-d --pull never --stop-signal KILL --network weave {own} --name {name}"
    shell(node, f"{engine} run {common} {options} {SERVER}")
    return Container(node, name, engine)


def succeeds_soon(node, script):
    wait_until(
        lambda: not node.exec(["sh", "-ec", script]).returncode, state=lambda: shell(node, script)
    )


def wait_for_hello(client, address, port=80):
    ask = f"import socket; print(socket.create_connection(('{address}', {port}), 2).recv(9))"
    command = [sys.executable, "-Sc", ask]
    wait_until(lambda: "hello" in client.exec(command).stdout, state=lambda: client.exec(command))


def dig(place, name, kind="A", protocol="udp"):
    done = place.exec([sys.executable, "-c", _ASK, name, kind, protocol])
    return done.stdout.strip() or done.stderr


def lookup(node, name):
    with Client(node.layout.run_dir) as client:
        status = client.host.GetStatus(host_pb2.GetStatusRequest(name=name), timeout=30)
    return [entry.address for entry in status.entries]


def resolved(node, name):
    wait_until(lambda: lookup(node, name), state=lambda: node.log("host"))
    return lookup(node, name)


def allocated(node, network="weave-docker"):
    with Client(node.layout.run_dir) as client:
        listed = client.ipam.List(ipam_pb2.ListRequest(network=network), timeout=30)
    return sorted(each.addresses[0].partition("/")[0] for each in listed.allocations)
