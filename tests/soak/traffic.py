"""Datagrams between all pods, in both families. Each names its sender, so the verdict does not
depend on who had an address before."""

import itertools
import socket
import threading
from collections import Counter
from contextlib import suppress

from tests.lab.spaces import inside
from weave_lab.command import SLOWNESS

PORT = 7000
PAUSE_S = 0.3 * SLOWNESS
# In each datagram, for a capture to find.
MARK = b"plaintext-of-a-pod"


class Ends:
    def __init__(self, pod):
        self.addresses = [each if ":" in each else f"::ffff:{each}" for each in pod.addresses]
        self.client, self.server = inside(pod).call(lambda: (bound(PORT + 1), bound(PORT)))

    def close(self):
        self.client.close()
        self.server.close()


def bound(port):
    made = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    made.bind(("::", port))
    return made


def waiting(receiver):
    with suppress(BlockingIOError):
        while True:
            yield receiver.recvfrom(200)


class Traffic:
    def __init__(self, permissions):
        self.counts = Counter()
        self.forbidden = []
        # The number of the last sweep, and its datagrams that did not do what the policies say.
        self.last = 0, set()
        self._permissions = permissions
        self._ends = {}
        self._lock = threading.Lock()
        self._stopped = threading.Event()

    def add(self, pod):
        with self._lock:
            self._ends[pod.name] = Ends(pod)

    def remove(self, name):
        with self._lock:
            self._receive()
            self._ends.pop(name).close()

    def stop(self):
        self._stopped.set()

    def run(self):
        while not self._stopped.is_set():
            with self._lock:
                expected = self._send()
            self._stopped.wait(PAUSE_S)
            with self._lock:
                self.last = self.last[0] + 1, expected ^ self._receive()
        for ends in self._ends.values():
            ends.close()

    def _send(self):
        expected = set()
        for source, target in itertools.permutations(self._ends, 2):
            for address in self._ends[target].addresses:
                if self._permissions.must_pass(source, target):
                    expected.add((source, target, address))
                # A pod of a node that is being replaced has no route.
                with suppress(OSError):
                    data = f"{source} {address} ".encode() + MARK
                    self._ends[source].client.sendto(data, (address, PORT))
                    if not self._permissions.may_pass(source, target):
                        self.counts["forbidden datagrams sent"] += 1
        return expected

    def _receive(self):
        arrived = set()
        for target, ends in self._ends.items():
            self.counts["answers arrived"] += len(list(waiting(ends.client)))
            for data, sender in waiting(ends.server):
                source, address, _ = data.decode().split()
                arrived.add((source, target, address))
                if not self._permissions.may_pass(source, target):
                    self.forbidden.append(f"{source} ({sender[0]}) reached {target} ({address})")
                # With answers, conntrack and the flow cache treat the connection as established.
                with suppress(OSError):
                    ends.server.sendto(MARK, sender)
        return arrived
