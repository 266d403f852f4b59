"""Changes that stop a running connection, in a lab with npc and the fast path."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import count

from tests.fast_path.stream import Stream, fast_stream
from tests.lab.fast_path.test_fast_path import ON, rule
from tests.lab.kubernetes import Cluster, cluster_with_npc, passes
from tests.waiting import wait_until
from weave_lab import Node, Pod

_NUMBERS = count(7000)


@dataclass(frozen=True, slots=True)
class Connection:
    """A stream between two nodes that a policy allows. `node` is that of the server."""

    cluster: Cluster
    client: Pod
    server: Pod
    node: Node
    stream: Stream


def cluster(name: str) -> contextlib.AbstractContextManager[Cluster]:
    """Two nodes. A released address can be used again at once."""
    return cluster_with_npc(name, 2, ON | {"WEAVE_QUARANTINE": "0s"})


@contextlib.contextmanager
def connection(made: Cluster) -> Iterator[Connection]:
    """A connection between two new pods, on the fast path."""
    number, node = next(_NUMBERS), made.lab.node("n2")
    client = made.add_pod("n1", f"client-{number}", "web")
    server = made.add_pod("n2", f"server-{number}", "db")
    wait_until(lambda: passes(client, server))
    with fast_stream(client, server, number, node) as stream:
        yield Connection(made, client, server, node, stream)


def _rule(running: Connection) -> Callable[[], object]:
    port = running.stream.port
    return partial(rule, running.node, f"wall{port}", f"udp dport {port} drop")


def _route(running: Connection) -> Callable[[], object]:
    command = ["ip", "route", "replace", "blackhole", running.server.address]
    return partial(running.node.exec, command)


def _tracking(running: Connection) -> Callable[[], object]:
    port = running.stream.port
    rule(running.node, f"known{port}", f"udp dport {port} ct state new drop")
    return partial(running.node.exec, ["conntrack", "-D", "-p", "udp", "--dport", str(port)])


def _policy(running: Connection) -> Callable[[], object]:
    return partial(running.cluster.relabel, running.client, "other")


def _deletion(running: Connection) -> Callable[[], object]:
    return partial(running.node.delete_pod, running.server.name)


# Each function prepares a change, and returns the function that makes it.
BY_OTHERS = {"a firewall rule": _rule, "a route": _route, "a deleted connection": _tracking}
BY_SERVICES = {"a network policy": _policy, "a deleted pod": _deletion}
CHANGES = BY_OTHERS | BY_SERVICES


def lateness_s(made: Cluster, change: str, after_s: float) -> float:
    """How much later than the normal path the fast path of a new connection follows a change.

    Other programs make their change while the router is down. So only the lease can end the
    connection, and the router cannot repair the route.
    """
    with (
        connection(made) as running,
        _without_router(running) if change in BY_OTHERS else contextlib.nullcontext(),
    ):
        return running.stream.lateness_s(CHANGES[change](running), after_s)


@contextlib.contextmanager
def _without_router(running: Connection) -> Iterator[None]:
    running.node.kill("router")
    try:
        yield
    finally:
        # The router would keep a route of the host, and move its own to another table.
        running.node.exec(["ip", "route", "del", "blackhole", running.server.address])
        running.node.start("router")
        running.node.wait_ready()
