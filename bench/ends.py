"""The ends of connections. This program runs alone and needs only the standard library.

Bursts and turns use the congestion control cubic, the default of Linux, unless CONTROL is another
one. Some distributions have another default, and their figures could not be compared.

`ends.py open FD listen|connect tcp|udp ADDRESS PORT CONTROL` creates a socket in its namespace. It
passes the socket to the process at the other end of the Unix socket FD. `ends.py drain BURST FD...`
reads bursts of BURST bytes. Lines on standard input name the connections, and it answers each burst
with one byte. `ends.py echo TURNS FD...` sends back TURNS single bytes for each line. `ends.py
accept ADDRESS PORT` answers one byte of each connection. `ends.py connect ADDRESS PORT` opens as
many of these as each line says, and prints how many there were in a second.
"""

from __future__ import annotations

import socket
import sys
import time

TIMEOUT_S = 30
CHUNK = 1 << 20
CONGESTION_CONTROL = "cubic"


def open_end(giver: int, role: str, protocol: str, address: str, port: int, control: str) -> None:
    """A socket that listens or is connected."""
    is_tcp = protocol == "tcp"
    kind = socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM
    with socket.socket(type=kind) as end, socket.socket(fileno=giver) as to:
        if is_tcp:
            # After the connection exists, the socket would keep the timers of bbr.
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, control.encode())
        if role == "listen":
            end.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            end.bind((address, port))
            if is_tcp:
                end.listen()
        else:
            end.settimeout(TIMEOUT_S)
            end.connect((address, port))
            end.setblocking(True)
        socket.send_fds(to, [b"."], [end.fileno()])


def drain(burst: int, descriptors: list[int]) -> None:
    """Runs until standard input or a connection ends."""
    ends = {descriptor: socket.socket(fileno=descriptor) for descriptor in descriptors}
    buffer = memoryview(bytearray(CHUNK))
    for line in sys.stdin:
        end = ends[int(line)]
        left = burst
        while left:
            received = end.recv_into(buffer[: min(left, CHUNK)])
            if not received:
                return
            left -= received
        end.sendall(b".")


def echo(turns: int, descriptors: list[int]) -> None:
    """Runs until standard input or a connection ends."""
    ends = {descriptor: socket.socket(fileno=descriptor) for descriptor in descriptors}
    for line in sys.stdin:
        end = ends[int(line)]
        for _ in range(turns):
            data = end.recv(1)
            if not data:
                return
            end.sendall(data)


def accept(address: str, port: int) -> None:
    """Prints a line when it listens."""
    with socket.create_server((address, port), backlog=128) as listening:
        print(flush=True)
        while True:
            end, _ = listening.accept()
            with end:
                end.sendall(end.recv(1))


def connect(address: str, port: int) -> None:
    """Opens one connection after the other. Runs until standard input ends."""
    for count in map(int, sys.stdin):
        began = time.perf_counter()
        for _ in range(count):
            with socket.create_connection((address, port), timeout=TIMEOUT_S) as end:
                end.sendall(b".")
                end.recv(1)
        print(count / (time.perf_counter() - began), flush=True)


if __name__ == "__main__":
    if sys.argv[1] == "open":
        open_end(
            int(sys.argv[2]), sys.argv[3], sys.argv[4], sys.argv[5], int(sys.argv[6]), sys.argv[7]
        )
    elif sys.argv[1] == "echo":
        echo(int(sys.argv[2]), list(map(int, sys.argv[3:])))
    elif sys.argv[1] in ("accept", "connect"):
        act = accept if sys.argv[1] == "accept" else connect
        act(sys.argv[2], int(sys.argv[3]))
    else:
        drain(int(sys.argv[2]), list(map(int, sys.argv[3:])))
