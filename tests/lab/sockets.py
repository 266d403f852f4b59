"""Sockets of this process inside a pod or a node of a lab."""

import contextlib
import socket
import subprocess
import sys

from weave_lab import Node, Pod

_HAND_OVER = """
import socket, sys
made = [socket.socket(*map(int, sys.argv[1:3])) for _ in range(int(sys.argv[3]))]
socket.send_fds(socket.socket(fileno=0), [b"."], [each.fileno() for each in made])
"""


def sockets_in(
    stack: contextlib.ExitStack,
    place: Node | Pod,
    address: str,
    kind: socket.SocketKind = socket.SOCK_STREAM,
    count: int = 1,
) -> list[socket.socket]:
    """New sockets in the family of `address`, which end with the stack."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    here, there = socket.socketpair()
    with here, there:
        script = [sys.executable, "-S", "-c", _HAND_OVER, *map(str, (+family, +kind, count))]
        subprocess.run([*place.enter(), *script], stdin=there.fileno(), check=True)
        _, descriptors, _, _ = socket.recv_fds(here, 1, count)
    made = [stack.enter_context(socket.socket(fileno=each)) for each in descriptors]
    for each in made:
        each.settimeout(5)
    return made
