"""What 1,000 encrypting peers cost the kernel of a node: `make bench-encryption ROWS=peers`.

The node gets the routes, entries and WireGuard peers that its router plans. This process makes the
handshakes of all peers, and the kernel answers them. Both ends do the same number of operations on
the curve.

The time of an emulated processor says nothing about a real one. So the clock of the virtual machine
counts instructions here, one for each nanosecond. The same operation on the curve runs there and on
the real processor. The ratio of both times turns the instructions into an estimate of real time.
WireGuard in user space needs no virtual machine, so its time is measured (sleeve_peers.py).
"""

from __future__ import annotations

import argparse
import contextlib
import os
import socket
import statistics
import subprocess
import sys
import time
import timeit
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from bench import sleeve_peers, wireguard_codec
from bench.figures import Row, command_line, exit_status, markdown
from bench.plugin import BenchError
from services.sleeve.tests.library import CIPHERS
from tests.debian_kernel.encrypted_nodes import set_mode
from tests.kernel.cluster import UNIVERSE4, UNIVERSE6, Node, cluster
from tests.kernel.rig import ring
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core import naming
from weave_router.core.encryption import Mode
from weave_router.core.planner.inputs import Peer
from weave_router.core.planner.routes import blocks_by_owner
from weave_router.core.planner.wireguard import Found, Tunnel
from weave_router.core.rules.closed_ports import wireguard_port
from weave_router.core.shared_keys import MeshSecret, pair_key
from weave_router.testing.paths import with_peers, with_wireguard
from weave_sleeve.core.device import Device, PeerOptions
from weave_sleeve.core.effects import Send

_MACHINE = Path(__file__).parents[1] / "scripts/run-on-debian-kernel"
_PEERS = 1000
# A ring of the tests has a power of two of blocks.
_BLOCKS = 1024
# WireGuard makes a new session with each peer after this time, and keeps the one before.
_REKEY_S = 120
_SESSIONS = 2
_SECRET = MeshSecret("bench", b"many peers")
# Memory that the kernel cannot give back, in /proc/meminfo.
_KERNEL_MEMORY = ("SUnreclaim:", "Percpu:", "VmallocUsed:")
_ANSWER_S = 30


def main() -> int:
    """Prints a table for the kernel, and one for sleeve. Returns the exit status."""
    parser = command_line("bench.many_peers", __doc__)
    parser.add_argument("-b", action="store_true", help="Linux 6.12")
    parser.add_argument("--real-curve-s", type=float, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.real_curve_s is None:
        inside = f"{sys.executable} -m bench.many_peers --real-curve-s {_curve_s()}"
        status = subprocess.call([_MACHINE, "-bi" if options.b else "-i", inside])
        rows = sleeve_peers.rows(_PEERS, _REKEY_S)
        rows += wireguard_codec.rows(_PEERS)
    else:
        status, rows = 0, _rows(*_measure(), speed=_curve_s() / options.real_curve_s)
    print(markdown(rows, check=options.check))
    return status or exit_status(rows, check=options.check)


def _measure() -> tuple[float, float, float]:
    """The memory for the peers in MiB without and with encryption, and the seconds for a handshake
    with each. Raises BenchError."""
    private_keys = [os.urandom(32) for _ in range(_PEERS)]
    with (
        cluster(1, pods=1) as nodes,
        nodes.outsider.call(lambda: socket.socket(type=socket.SOCK_DGRAM)) as udp,
    ):
        (node,) = nodes.nodes
        udp.settimeout(_ANSWER_S)
        udp.connect((node.underlay, wireguard_port(0)))
        alone = _kernel_mib()
        peers = _add_peers(node)
        unencrypted = _kernel_mib()
        tunnels = _encrypt(node, peers, [CIPHERS.key_pair(key).public for key in private_keys])
        # At a later time the device would begin handshakes itself.
        now = time.time()
        key = _arrange(node, tunnels, now).key
        seconds = [_shake_hands(udp, private_keys, key) for _ in range(_SESSIONS)]
        answered = len(_arrange(node, tunnels, now).answered)
        unread = _kernel_mib()
        count = _read_all(udp)
        encrypted = _kernel_mib()
    print(f"Not counted: {count} datagrams in the peers' socket, {unread - encrypted:.2f} MiB.")
    if answered != _PEERS:
        raise BenchError(f"only {answered} of {_PEERS} peers have a session")
    return unencrypted - alone, encrypted - alone, max(seconds)


def _curve_s() -> float:
    """The usual time of one X25519."""
    pair = CIPHERS.key_pair(os.urandom(32))
    times = timeit.repeat(lambda: CIPHERS.agree(pair, pair.public), number=5, repeat=41)
    return statistics.median(times) / 5


def _rows(clear_mib: float, encrypted_mib: float, handshakes_s: float, speed: float) -> list[Row]:
    """`speed`: the instructions of the real processor in a nanosecond."""
    return [
        Row(
            f"kernel memory in all for {_PEERS} peers with {_SESSIONS} sessions each",
            f"{encrypted_mib:.2f} MiB, {encrypted_mib - clear_mib:.2f} of it for encryption",
            f"{clear_mib:.2f} MiB in mode `off`",
            encrypted_mib,
            unit=" MiB",
        ),
        Row(
            f"share of a core for a handshake with each peer every {_REKEY_S} s (estimate)",
            f"{handshakes_s / _PEERS * 1000:.2f} million instructions each",
            f"this processor: {speed:.1f} in a nanosecond",
            100 * handshakes_s / speed / _REKEY_S,
            unit=" %",
        ),
    ]


def _add_peers(node: Node) -> list[Peer]:
    """Gives the node its peers. Each has a block of both families."""
    peers = [
        Peer(PeerName(b"\x06\0\0\0" + n.to_bytes(2)), (Prefix.parse(f"172.16.{n >> 7}.{n & 127}"),))
        for n in range(_PEERS)
    ]
    owners = [node.name] * (_BLOCKS - len(peers)) + [peer.name for peer in peers]
    rings = {each.family: ring(each, *owners) for each in (UNIVERSE4, UNIVERSE6)}
    node.inputs = with_peers(replace(node.inputs, rings=rings), peers)
    node.reconcile()
    return peers


def _encrypt(node: Node, peers: Sequence[Peer], keys: Sequence[bytes]) -> list[Tunnel]:
    """Leads the packets to all peers into WireGuard. Returns what the device has to know."""
    blocks = blocks_by_owner(node.inputs.rings or {})
    ends = {
        peer.name: tuple(Prefix.host(b.family, b.address + 1) for b in blocks[peer.name])
        for peer in peers
    }
    node.inputs = with_wireguard(node.inputs, ends)
    set_mode(node, Mode.ON)
    return [
        Tunnel(key, peer.underlay, tuple(blocks[peer.name]), waits=True, secret=_SECRET)
        for key, peer in zip(keys, peers, strict=True)
    ]


def _arrange(node: Node, tunnels: list[Tunnel], now: float) -> Found:
    return node.netns.call(lambda: node.kernel.arrange_wireguard(naming.wireguard(0), tunnels, now))


def _shake_hands(udp: socket.socket, private_keys: Sequence[bytes], node_key: bytes) -> float:
    """Opens a session for each peer. Returns the seconds in which packets were on their way.

    The machine has one processor, so the time includes all work of the kernel. The cryptography of
    the peers is not part of it.
    """
    devices = [Device(CIPHERS, key, os.urandom, time.time()) for key in private_keys]
    initiations = []
    for device in devices:
        device.set_peers({node_key: PeerOptions(pair_key(_SECRET, node_key, device.key))})
        initiations += [e.datagram for e in device.packet_waits(node_key, 0) if isinstance(e, Send)]

    began = time.perf_counter()
    responses = []
    for initiation in initiations:
        udp.send(initiation)
        responses.append(udp.recv(256))
    seconds = time.perf_counter() - began

    first_packets = [
        sleeve_peers.first_packet(device.received(response, b"", 0))
        for device, response in zip(devices, responses, strict=True)
    ]
    began = time.perf_counter()
    for packet in first_packets:
        udp.send(packet)
        os.sched_yield()
    return seconds + time.perf_counter() - began


def _read_all(udp: socket.socket) -> int:
    """Empties the socket of the peers, and returns the number of datagrams. The node sends
    keep-alive packets there. In a cluster they would take memory on other machines."""
    udp.setblocking(False)
    count = 0
    with contextlib.suppress(BlockingIOError):
        while udp.recv(256):
            count += 1
    return count


def _kernel_mib() -> float:
    # The kernel frees replaced entries a moment later.
    time.sleep(1)
    lines = map(str.split, Path("/proc/meminfo").read_text().splitlines())
    return sum(int(line[1]) for line in lines if line[0] in _KERNEL_MEMORY) / 1024


if __name__ == "__main__":
    sys.exit(main())
