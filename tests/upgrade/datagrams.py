"""Steady UDP traffic between pods, counted for each step of an upgrade.

The flow cache does not carry pings. One thread serves all flows, so they cost little.
"""

import contextlib
import enum
import socket
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from tests.waiting import wait_until
from weave_router.kernel.pods.namespace import OpenedNamespace, run_inside

INTERVAL_S = 0.02
_SO_RCVBUFFORCE = 33


class Kind(enum.StrEnum):
    # An established connection, which the flow cache can take.
    ANSWERED = "answered"
    # Without an answer the connection stays new, so policies judge each datagram.
    ALLOWED = "allowed"
    DENIED = "denied"


class Flow:
    def __init__(self, kind, source, target, address):
        self.kind = kind
        self.nodes = {source.node.name, target.node.name}
        self.name = f"{source.name} -> {target.name} ({address}, {kind})"
        # The step in which each datagram was sent, by its number.
        self.sent = []
        self.arrived = set()
        self._near, self._far = _socket(source, address), _socket(target, address)
        self._far.bind((address, 0))

    def send(self, step):
        # A datagram that the kernel refuses counts as lost.
        with contextlib.suppress(OSError):
            self._near.sendto(b"%d" % len(self.sent), self._far.getsockname())
        self.sent.append(step)

    def receive(self):
        end = self._far
        if self.kind is Kind.ANSWERED:
            end = self._near
            with contextlib.suppress(OSError):
                while True:
                    self._far.sendto(*self._far.recvfrom(16))
        with contextlib.suppress(BlockingIOError):
            while True:
                self.arrived.add(int(end.recv(16)))

    def lost(self):
        """The number of datagrams that did not arrive, by step."""
        return Counter(step for n, step in enumerate(self.sent) if step and n not in self.arrived)

    def close(self):
        self._near.close()
        self._far.close()


class Traffic:
    """Sends from the start to the end of a `with` block."""

    def __init__(self, flows):
        self.flows = flows
        # Losses count from the first step on.
        self.step = None
        self._ended = threading.Event()
        self._thread = ThreadPoolExecutor(1)

    def __enter__(self):
        self._running = self._thread.submit(self._run)
        return self

    def __exit__(self, *_):
        self._ended.set()
        self._thread.shutdown()
        for flow in self.flows:
            flow.close()
        self._running.result()

    def begin(self, step):
        """Ends the current step when each allowed flow has delivered a new datagram."""
        self._wait_for_arrivals()
        self.step = step
        # The last datagrams of the former step must arrive before this one changes a node.
        self._wait_for_arrivals()

    def finish(self):
        """Ends the last step, and waits for its datagrams."""
        self.begin(None)

    def _wait_for_arrivals(self):
        marks = {flow: len(flow.sent) for flow in self.flows if flow.kind is not Kind.DENIED}

        def silent():
            return [f.name for f, n in marks.items() if f.arrived.isdisjoint(range(n, len(f.sent)))]

        wait_until(lambda: not silent(), 180, state=lambda: f"{self.step}: {silent()}")

    def _run(self):
        while not self._ended.wait(INTERVAL_S):
            for flow in self.flows:
                flow.send(self.step)
                flow.receive()


def _socket(pod, address):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    path = f"/proc/{pod.node.holder.pid}/root{pod.record.sandbox.netns}"
    with OpenedNamespace(path) as sandbox:
        made = run_inside(sandbox, lambda: socket.socket(family, socket.SOCK_DGRAM))
    made.setblocking(False)
    # Datagrams that a node has held back arrive all at once.
    made.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 4 << 20)
    return made
