"""How long connections continue that a change of a policy forbids."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import socket
import time
from collections.abc import Iterable
from pathlib import Path

from bench.figures import Row, ms
from bench.plugin import BenchError
from bench.policy import cluster, service, volleys
from bench.policy.pods import Pair, pairs, raw_socket, received
from bench.policy.priority import undisturbed
from bench.policy.volleys import Volley
from weave_netlink.socket import NETLINK_NETFILTER

CONNECTIONS = 20000
_PODS, _POLICIES = 1000, 1000
_FIRST_PORT = 1024
_PORT = cluster.OPEN_PORT
_LOOK_S, _QUIET_S = 0.0005, 1
# The only policy that lets the server be reached at this port.
_POLICY = (cluster.COMMON_POLICIES + 1) * cluster.TEAMS
# Otherwise the pods would tell each other that they have no such ports.
_SILENCE = """table ip silence {
 chain input {
  type filter hook input priority 0; policy drop;
 }
}
"""
# linux/netfilter/nfnetlink.h: the group of changed connections.
_CHANGES = 1 << 2 - 1
# asm-generic/socket.h. May exceed the host's limit.
_SO_RCVBUFFORCE = 33
# Begins with the memory that messages take which wait to be read.
_SO_MEMINFO = 55
# An event takes about a kilobyte.
_EVENT_BYTES = 4096


class Connections:
    """UDP connections of the client with the server, which both ends keep up."""

    def __init__(self, ends: Pair) -> None:
        self._ends = ends
        ports = range(_FIRST_PORT, _FIRST_PORT + CONNECTIONS)
        self._client = raw_socket(ends.client, ends.server)
        self._server = raw_socket(ends.server, ends.client)
        self._volleys = [
            *((self._client, each) for each in _volleys((port, _PORT) for port in ports)),
            *((self._server, each) for each in _volleys((_PORT, port) for port in ports)),
        ]

    def close(self) -> None:
        """Sends no more."""
        self._client.close()
        self._server.close()

    def send(self) -> int:
        """Sends a packet by each, in both directions. Gives how many arrived."""
        before = self._arrived()
        for sender, volley in self._volleys:
            volley.send(sender)
        return self._arrived() - before

    def _arrived(self) -> int:
        return sum(received(each) for each in (self._ends.client, self._ends.server))


def rows(folder: Path) -> list[Row]:
    """Forbids all connections by one change."""
    with pairs(1) as [ends]:
        for pod in (ends.client, ends.server):
            pod.netns.run("sh", "-c", f"echo '{_SILENCE}' | nft -f -")
        cut_s, arrived = ends.node.call(lambda: asyncio.run(_cut(folder, ends)))
    what = f"{CONNECTIONS:,} connections that a change forbids"
    return [
        Row(f"{what}: until the last is cut", ms(cut_s), "", cut_s * 1000, unit=" ms"),
        Row(f"{what}: packets that arrive afterwards", str(arrived), "", arrived, 0),
    ]


async def _cut(folder: Path, ends: Pair) -> tuple[float, int]:
    with _listener() as listener, contextlib.closing(Connections(ends)) as connections:
        async with service.running(folder, _PODS, _POLICIES) as made:
            await made.admit_all(_PODS)
            await ends.admit(made)
            if (arrived := connections.send()) < 2 * CONNECTIONS:
                raise BenchError(f"only {arrived} of {2 * CONNECTIONS} packets arrived")
            _forget(listener)
            closed = cluster.policy(_POLICY)
            closed["spec"]["ingress"] = []
            with undisturbed(made.process.pid):
                begun = time.perf_counter()
                await made.api.put(cluster.policy_path(_POLICY), closed)
                cut = await asyncio.to_thread(_last_change, listener)
                return cut - begun, connections.send()


def _volleys(ports: Iterable[tuple[int, int]]) -> list[Volley]:
    listed = list(ports)
    starts = range(0, len(listed), volleys.MESSAGES)
    return [volleys.of_flows(listed[start : start + volleys.MESSAGES]) for start in starts]


def _listener() -> socket.socket:
    """Tells changes of connections that began after it was made."""
    made = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
    made.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, CONNECTIONS * _EVENT_BYTES)
    made.bind((0, _CHANGES))
    made.setblocking(False)
    return made


def _forget(listener: socket.socket) -> int:
    """Reads all messages that wait; gives their number."""
    for number in itertools.count():
        try:
            listener.recv(1)
        except BlockingIOError:
            return number
    return 0


def _last_change(listener: socket.socket) -> float:
    """When all connections have changed. Blocks. To read each message would take as much time."""
    last, waiting = time.perf_counter(), b""
    while time.perf_counter() - last < _QUIET_S:
        time.sleep(_LOOK_S)
        now = listener.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, 4)
        if now != waiting:
            last, waiting = time.perf_counter(), now
    if (changed := _forget(listener)) != CONNECTIONS:
        raise BenchError(f"{changed} connections were cut, not {CONNECTIONS}")
    return last
