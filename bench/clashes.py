"""How many of two simultaneous DNS queries get no answer, with kept and with random source ports.

Two processors may give two new connections the same port before either is in conntrack. The kernel
then drops one, and a resolver waits for five seconds.
"""

from __future__ import annotations

import contextlib
import ipaddress
import mmap
import os
import select
import socket
import struct
import threading
from collections.abc import Callable, Iterator, Sequence

from bench.figures import Row
from bench.plugin import BenchError
from tests.kernel.namespaces import Netns
from tests.lab.sockets import sockets_in
from weave_lab import Lab, LabSpec, Node, Pod

_PAIRS = 5000
# The outside answers for all these addresses, so each query is a new connection.
_SERVERS = ipaddress.ip_network("198.18.0.0/15")
# It comes before the masquerade of the router.
_RANDOM = (
    "table ip before { chain c { type nat hook postrouting priority 50; "
    f"ip daddr {_SERVERS} masquerade fully-random; }}; }}"
)
# By case: the pod and the source port of each query. Equal ends share a socket.
_CASES = {
    "A and AAAA from one socket": ((0, 40001), (0, 40001)),
    "two pods": ((0, 40002), (1, 40003)),
    "two pods with the same port": ((0, 40004), (1, 40004)),
}
_IP_PKTINFO = 8


def rows(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """From a lab of one node. The random ports come from a rule of its host."""
    if len(os.sched_getaffinity(0)) < 2:
        raise BenchError("simultaneous queries need two processors")
    tell("simultaneous lookups")
    found = []
    with Lab.up(LabSpec("b-clashes", 1)) as lab, _answering(Netns(lab.layout.wire_netns)):
        node = lab.node("n1")
        pods = [node.add_pod(name) for name in ("first", "second")]
        for case, ends in _CASES.items():
            kept, random = (
                sum(_lost(node, pods, ends, rule) for _ in range(rounds)) for rule in ("", _RANDOM)
            )
            what = f"queries lost of {2 * _PAIRS * rounds:,} simultaneous ones: {case}"
            found.append(Row(what, str(kept), f"{random} with random ports", kept))
    return found


@contextlib.contextmanager
def _answering(outside: Netns) -> Iterator[None]:
    outside.run("ip", "route", "add", "local", str(_SERVERS), "dev", "lo")
    with outside.call(lambda: socket.socket(type=socket.SOCK_DGRAM)) as server:
        server.setsockopt(socket.IPPROTO_IP, _IP_PKTINFO, 1)
        server.bind(("", 53))

        def answer() -> None:
            while (query := server.recvmsg(64, 64))[0]:
                server.sendmsg([query[0]], query[1], 0, query[3])

        thread = threading.Thread(target=answer)
        thread.start()
        try:
            yield
        finally:
            with contextlib.suppress(OSError):
                server.shutdown(socket.SHUT_RD)
            thread.join()


def _lost(node: Node, pods: Sequence[Pod], ends: Sequence[tuple[int, int]], rule: str) -> int:
    node.exec(["nft", f"add table ip before; delete table ip before; {rule}"])
    node.exec(["conntrack", "-F"])
    with contextlib.ExitStack() as stack, mmap.mmap(-1, 16) as steps:
        made = {}
        for pod, port in set(ends):
            (made[pod, port],) = sockets_in(stack, pods[pod], "0.0.0.0", socket.SOCK_DGRAM)
            made[pod, port].bind(("", port))
        children = []
        for side, end in enumerate(ends):
            if not (child := os.fork()):
                _ask(made[end], side, steps)
            children.append(child)
        for child in children:
            os.waitpid(child, 0)
        return sum(struct.unpack_from("ii", steps, 8))


def _ask(line: socket.socket, side: int, steps: mmap.mmap) -> None:
    """Sends each query when the other side does, and notes how many it has lost. Never returns."""
    try:
        os.sched_setaffinity(0, {sorted(os.sched_getaffinity(0))[side]})
        shared = memoryview(steps).cast("i")
        for number in range(1, _PAIRS + 1):
            server = str(_SERVERS[number]), 53
            shared[side] = number
            while shared[1 - side] < number:
                pass
            line.sendto(b"?", server)
            shared[2 + side] += not _is_answered(line)
    finally:
        os._exit(0)


def _is_answered(line: socket.socket) -> bool:
    waiting = select.poll()
    waiting.register(line, select.POLLIN)
    while waiting.poll(100):
        # The other side may have taken the answer from a shared socket.
        with contextlib.suppress(BlockingIOError):
            return bool(os.read(line.fileno(), 64))
    return False
