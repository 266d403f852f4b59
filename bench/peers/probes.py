"""Whether and when one pod reaches another."""

from __future__ import annotations

import contextlib
import select
import socket
import time
from collections.abc import Sequence
from dataclasses import dataclass
from multiprocessing.connection import wait

from bench.plugin import BenchError
from tests.lab.spaces import Space
from weave_lab import Node

_TCP_PORT = 7000
# Enough for one repetition of a SYN.
_CONNECT_S = 1.5
_INTERVAL_S = 0.001
_LIMIT_S = 60


@dataclass(frozen=True, slots=True)
class Pod:
    name: str
    node: Node
    address: str = ""

    def enter(self) -> list[str]:
        """The command prefix that runs another command in this pod."""
        return [*self.node.enter(), "nsenter", f"--net=/run/netns/{self.name}", "--"]

    def open(self, kind: socket.SocketKind) -> socket.socket:
        """A socket of the pod that does not block."""
        space = Space(f"/proc/{self.node.holder.pid}/root/run/netns/{self.name}")
        made: socket.socket = space.call(lambda: socket.socket(type=kind))
        made.setblocking(False)
        return made


def reaching(server: Pod, clients: Sequence[Pod]) -> set[str]:
    """The names of the clients that can open a TCP connection."""
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(server.open(socket.SOCK_STREAM))
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind((server.address, _TCP_PORT))
        listener.listen()
        ends = {pod.name: stack.enter_context(pod.open(socket.SOCK_STREAM)) for pod in clients}
        for end in ends.values():
            end.connect_ex((server.address, _TCP_PORT))
        deadline = time.monotonic() + _CONNECT_S
        return {name for name, end in ends.items() if _is_connected(end, deadline)}


def _is_connected(end: socket.socket, deadline: float) -> bool:
    poll = select.poll()
    poll.register(end, select.POLLOUT)
    poll.poll(1000 * max(0.0, deadline - time.monotonic()))
    try:
        end.getpeername()
    except OSError:
        return False
    return True


class Echo(contextlib.ExitStack):
    """Datagrams that a server sends back. The sockets exist before a clock starts."""

    def __init__(self, client: Pod, server: Pod, port: int) -> None:
        super().__init__()
        self._target = server.address, port
        self._client = self.enter_context(client.open(socket.SOCK_DGRAM))
        self._server = self.enter_context(server.open(socket.SOCK_DGRAM))
        self._server.bind(self._target)

    def is_answered(self, within_s: float) -> bool:
        """Sends a datagram each millisecond, and returns at the first answer."""
        deadline = time.monotonic() + within_s
        while time.monotonic() < deadline:
            self._client.sendto(b".", self._target)
            while ready := wait([self._client, self._server], _INTERVAL_S):
                if self._client in ready:
                    return True
                self._server.sendto(*self._server.recvfrom(1))
        return False

    def wait(self, network: str) -> None:
        """Raises BenchError if no answer comes."""
        if not self.is_answered(_LIMIT_S):
            raise BenchError(f"{network}: an allowed datagram got no answer in {_LIMIT_S} s")
