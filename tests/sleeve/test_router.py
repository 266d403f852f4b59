"""Router and process together give WireGuard in user space. Sockets replace the TUN devices."""

from __future__ import annotations

import errno
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from services.sleeve.tests.packets import NO_OFFLOAD, udp
from tests.waiting import wait_until
from weave_model.prefix import Prefix
from weave_router.core.planner.wireguard import Found, Tunnel
from weave_router.core.shared_keys import MeshSecret
from weave_router.kernel.host import sleeve
from weave_router.kernel.host.sleeve import Sleeves
from weave_router.kernel.host.wireguard import WireguardDevices
from weave_runtime.filesystem import memory_files

PACKETS = Path(__file__).parents[2] / "services" / "sleeve" / "packets"
NAME = "weave-wg"
SECRET, OTHER = (MeshSecret(name, name.encode() * 8) for name in ("this", "that"))


class PlayedOpener:
    """Opens sockets. `host` is the address of the node."""

    def __init__(self, host: str) -> None:
        self.host = host
        self.exists = False
        self.tun = socket.socket(socket.AF_UNIX)

    def open(self, name: str, port: int) -> tuple[int, int, int]:
        if self.exists:
            raise OSError(errno.EBUSY, name)
        self.tun.close()
        self.tun, inner = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        each = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        each.bind((self.host, port))
        self.exists = True
        return inner.detach(), each.detach(), memory_files.create(name)

    def close(self) -> None:
        """The next router has the same opener."""

    def mtu_and_hosts(self, _: int) -> tuple[int, tuple[str, ...]]:
        return (1420 if self.exists else 0), ()


class Node:
    """The router's access to WireGuard, and the process."""

    def __init__(self, folder: Path, host: str, block: str) -> None:
        self.host, self.block = Prefix.parse(host), Prefix.parse(block)
        self._path = folder / f"{host}.sock"
        self.opener = PlayedOpener(host)
        self.start_router()
        self.start_process()

    def start_router(self) -> None:
        self.sleeves = Sleeves(self._path, self.opener)
        self.devices = WireguardDevices(self.sleeves)

    def start_process(self) -> None:
        library = str(PACKETS / "build" / "sleeve.so")
        options = [str(self._path), library]
        self.process = subprocess.Popen([sys.executable, "-m", "weave_sleeve", *options])

    def arrange(self, *others: Tunnel) -> Found | None:
        try:
            return self.devices.arrange(NAME, others, time.time())
        except OSError:
            return None

    def found(self, *others: Tunnel) -> Found:
        found = self.arrange(*others)
        assert found is not None
        return found

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def close(self) -> None:
        self.kill()
        self.sleeves.close()
        self.opener.tun.close()


def as_tunnel(node: Node) -> Tunnel:
    return Tunnel(node.found().key, (node.host,), (node.block,), secret=SECRET)


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[tuple[Node, Node]]:
    subprocess.run(["make", "-s", "-C", PACKETS], check=True)
    # Tests of other processes use the same port.
    high, low = divmod(os.getpid() & 0xFFFF, 256)
    made = (
        Node(tmp_path, f"127.{high}.{low}.11", "10.32.0.0/16"),
        Node(tmp_path, f"127.{high}.{low}.12", "10.40.0.0/16"),
    )
    yield made
    for node in made:
        node.close()


def connect(nodes: tuple[Node, Node]) -> tuple[Tunnel, Tunnel]:
    """Waits until each node has a session with the other one."""
    a, b = nodes
    wait_until(lambda: a.arrange() is not None and b.arrange() is not None)
    tunnels = as_tunnel(a), as_tunnel(b)
    wait_until(lambda: all([a.found(tunnels[1]).answered, b.found(tunnels[0]).answered]))
    return tunnels


def passes(source: Node, target: Node, text: bytes) -> bool:
    sender, receiver = (str(node.block).replace("0/16", "1") for node in (source, target))
    packet = udp(sender, receiver, text)
    source.opener.tun.send(NO_OFFLOAD + packet)
    target.opener.tun.settimeout(30)
    return target.opener.tun.recv(1 << 16)[10:] == packet


@pytest.mark.slow
def test_packets_pass_between_two_nodes(nodes: tuple[Node, Node]) -> None:
    a, b = nodes

    connect(nodes)

    assert passes(a, b, b"there")
    assert passes(b, a, b"back")


@pytest.mark.slow
def test_killed_process_gets_its_device_again(nodes: tuple[Node, Node]) -> None:
    a, b = nodes
    connect(nodes)

    b.kill()
    b.start_process()

    assert passes(a, b, b"there")


@pytest.mark.slow
def test_process_that_must_end_carries_packets_until_another_one_waits(
    nodes: tuple[Node, Node],
) -> None:
    a, b = nodes
    connect(nodes)
    leaving = b.process

    leaving.terminate()

    with pytest.raises(subprocess.TimeoutExpired):
        leaving.wait(1)
    assert passes(a, b, b"there")
    b.start_process()
    assert leaving.wait(30) == 0
    assert passes(b, a, b"back")


@pytest.mark.slow
def test_device_is_of_no_use_while_no_process_comes_back(
    nodes: tuple[Node, Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sleeve, "ABSENT_S", 0.0)
    node, _ = nodes
    wait_until(lambda: node.arrange() is not None)

    node.kill()
    wait_until(lambda: node.arrange() is None)

    node.start_process()
    wait_until(lambda: node.arrange() is not None)


@pytest.mark.slow
def test_new_router_takes_the_device_over(nodes: tuple[Node, Node]) -> None:
    a, b = nodes
    tunnel, _ = connect(nodes)
    before = b.arrange(tunnel)

    b.sleeves.close()
    b.start_router()

    wait_until(lambda: b.arrange(tunnel) == before)
    assert passes(a, b, b"there")
    assert passes(b, a, b"back")


@pytest.mark.slow
def test_update_of_router_and_process_gives_the_device_another_key(
    nodes: tuple[Node, Node],
) -> None:
    """The new process cannot read the memory of the old one. The new router never had the key."""
    a, b = nodes
    tunnel, _ = connect(nodes)
    b.sleeves.close()
    b.start_router()
    wait_until(lambda: b.arrange(tunnel) is not None)
    before = b.found(tunnel).key
    b.kill()
    another_version = b"\xff"
    os.pwrite(b.sleeves._devices[NAME].descriptors[2], another_version, 0)

    b.start_process()

    wait_until(lambda: b.found(tunnel).key != before)
    renewed = as_tunnel(b)
    wait_until(lambda: all([a.found(renewed).answered, b.found(tunnel).answered]))
    assert passes(a, b, b"there")


@pytest.mark.slow
def test_lost_connection_starts_no_second_carrier(nodes: tuple[Node, Node]) -> None:
    a, b = nodes
    connect(nodes)
    threads = Path(f"/proc/{b.process.pid}/task")
    before = len(list(threads.iterdir()))

    lost = b.sleeves._devices[NAME].link
    assert lost is not None
    lost.shutdown(socket.SHUT_RDWR)
    wait_until(lambda: b.sleeves._devices[NAME].link not in {None, lost})
    wait_until(lambda: len(b.sleeves._callers) == 2)

    assert len(list(threads.iterdir())) == before
    assert passes(a, b, b"there")


@pytest.mark.slow
def test_session_opens_when_both_nodes_have_the_same_secret(nodes: tuple[Node, Node]) -> None:
    """One node learns the new secret a little later."""
    a, b = nodes
    wait_until(lambda: a.arrange() is not None and b.arrange() is not None)
    to_a, to_b = map(as_tunnel, nodes)
    b.arrange(replace(to_a, secret=OTHER))
    assert not a.found(to_b).answered

    wait_until(lambda: all([a.found(to_b).answered, b.found(to_a).answered]))

    assert passes(a, b, b"there")


@pytest.mark.slow
def test_new_router_that_does_not_know_the_secret_changes_no_peer(
    nodes: tuple[Node, Node],
) -> None:
    a, b = nodes
    tunnel, _ = connect(nodes)
    b.sleeves.close()
    b.start_router()

    wait_until(lambda: b.arrange(replace(tunnel, secret=None)) is not None)

    assert passes(a, b, b"there")
    assert passes(b, a, b"back")
