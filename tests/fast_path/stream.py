"""One UDP connection whose datagrams take the fast path and the normal path in turn.

Fragments always take the normal path. So the first large datagram that is lost shows when a change
reached the normal path. The small ones that arrive after it show how much later it reached the fast
path. No clock of another process is needed.
"""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from tests.lab.fast_path.test_fast_path import SOON_S, forwarded, rule
from tests.lab.spaces import datagrams
from tests.waiting import wait_until
from weave_lab import Node, Pod

# Longer than a lease: after this silence no datagram comes any more.
_SILENCE_S = 0.3
_PAUSE_S = 0.0002
_NUMBER_BYTES = 4
_LARGE_BYTES = 2000
_TURNS = 50
_TABLE = "stream"


class Stream:
    """Datagrams from `near` to `far`."""

    def __init__(self, near: socket.socket, far: socket.socket) -> None:
        self.port: int = far.getsockname()[1]
        self._near = near
        self._far = far

    def exchange(self) -> None:
        """Sends some questions and answers, on the fast path if there is one."""
        for _ in range(_TURNS):
            self._near.send(b"?")
            self._far.sendto(b"!", self._far.recvfrom(1)[1])
            self._near.recv(1)

    def lateness_s(self, change: Callable[[], object], after_s: float = 0.0) -> float:
        """Calls `change` after some time, and sends until no datagram arrives any more.

        Returns how much longer the fast path delivered than the normal path. Fails if the change
        does not stop the datagrams.
        """
        self._far.setblocking(False)
        # For each pair of datagrams, the times before and after it was sent.
        sent: list[tuple[float, float]] = []
        last = {_NUMBER_BYTES: -1, _LARGE_BYTES: -1}
        began = heard = time.monotonic()
        with ThreadPoolExecutor(1) as thread:
            thread.submit(time.sleep, after_s)
            changing = thread.submit(change)
            while not (sent and changing.done() and sent[-1][0] > heard + _SILENCE_S):
                sent.append(self.send(len(sent)))
                for data in waiting(self._far):
                    number = int.from_bytes(data[:_NUMBER_BYTES], "big")
                    last[len(data)], heard = max(last[len(data)], number), time.monotonic()
                assert heard < began + SOON_S, "the change does not stop the connection"
                time.sleep(_PAUSE_S)
            changing.result()
        assert last[_LARGE_BYTES] >= 0, "no datagram arrived before the change"
        return max(0.0, sent[last[_NUMBER_BYTES]][0] - sent[last[_LARGE_BYTES] + 1][1])

    def send(self, number: int) -> tuple[float, float]:
        """Sends a small and a large datagram. Returns the times before and after that."""
        before = time.monotonic()
        for size in (_NUMBER_BYTES, _LARGE_BYTES):
            # After the change, the node may answer with an error.
            with contextlib.suppress(OSError):
                self._near.send(number.to_bytes(_NUMBER_BYTES, "big").ljust(size, b"\0"))
        return before, time.monotonic()


@contextlib.contextmanager
def fast_stream(client: Pod, server: Pod, port: int, node: Node) -> Iterator[Stream]:
    """A connection whose small datagrams use the fast path of `node`."""
    rule(node, _TABLE, f"udp dport {port} counter")
    with (
        datagrams(client, socket.AF_INET, port) as near,
        datagrams(server, socket.AF_INET, port) as far,
    ):
        near.connect(far.getsockname())
        stream = Stream(near, far)

        def is_fast() -> bool:
            before = forwarded(node, _TABLE)
            stream.exchange()
            return forwarded(node, _TABLE) - before < _TURNS // 2

        wait_until(is_fast, SOON_S)
        yield stream
    node.exec(["nft", f"delete table inet {_TABLE}"])


def waiting(receiver: socket.socket) -> Iterator[bytes]:
    """The datagrams that wait in a socket that does not block."""
    with contextlib.suppress(BlockingIOError):
        while True:
            yield receiver.recv(_LARGE_BYTES)
