"""The list of workloads, and the checks that they share."""

import contextlib
import os
import socket
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from tests.waiting import wait_until
from tests.workloads.ends import PATIENCE_S


@dataclass(frozen=True)
class Workload:
    """`run` takes a Scene, and raises an error if the workload does not work."""

    run: Callable
    versions: tuple[int, ...] = (4, 6)
    # Whether it also runs on other kinds of host than the plain one.
    depends_on_host: bool = False
    # Why the bridge fails, if we promise more than it does.
    bridge_fails: str = ""


WORKLOADS: dict[str, Workload] = {}


def workload(*variants, **properties):
    """Adds a function to the table, or each variant of it as its second argument."""

    def add(function):
        name = function.__name__
        runs = {f"{name}_{each}": partial(_call, function, each) for each in variants}
        for key, run in (runs or {name: function}).items():
            WORKLOADS[key.replace("_", "-")] = Workload(run, **properties)
        return function

    return add


def _call(function, variant, scene):
    function(scene, variant)


def target(scene, name):
    """Returns a server, and the address at which `scene.pod` reaches it."""
    if name in ("service", "outside_service"):
        server = scene.far if name == "service" else scene.outside
        return server, scene.service(server).address
    server = getattr(scene, name)
    return server, server.address


def connect(client, server, address=None, *, port=0, source_port=0, protocol=0):
    """Returns both ends of a TCP connection."""
    listening = server.socket(socket.SOCK_STREAM, port, protocol)
    listening.listen()
    near = client.socket(socket.SOCK_STREAM, source_port, protocol)
    near.connect((address or server.address, listening.getsockname()[1]))
    far = server.stack.enter_context(listening.accept()[0])
    listening.close()
    far.settimeout(PATIENCE_S)
    return near, far


def talk(near, far, size=20_000):
    """Sends data there and back, three times."""
    for sender, receiver in [(near, far), (far, near)] * 3:
        data = os.urandom(size)
        sender.sendall(data)
        with receiver.makefile("rb") as stream:
            assert stream.read(len(data)) == data


def ask(near, far, address=None, size=100):
    """Sends a datagram and its answer. Returns the source that `far` saw."""
    data = os.urandom(size)
    near.sendto(data, (address or far.getsockname()[0], far.getsockname()[1]))
    received, source = far.recvfrom(size)
    far.sendto(received, source)
    assert near.recv(size) == data
    return source[:2]


@contextlib.contextmanager
def arriving(client, server, match, *, share=1.0, at_least=1):
    """This share of the matching packets must arrive.

    Programs hide a loss, because they send again. And a slow server loses datagrams in its socket.
    So the kernels of both ends count.
    """
    sent, arrived = client.counter("output", match), server.counter("input", match)
    yield
    assert sent() >= at_least
    wait_until(
        lambda: arrived() >= share * sent(),
        PATIENCE_S,
        state=lambda: f"{arrived()} of {sent()} packets arrived",
    )
