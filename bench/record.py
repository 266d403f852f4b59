"""What recording costs: for new connections, for open ones, and in npc's memory."""

from __future__ import annotations

import datetime as dt
import subprocess
import sys
import time
from collections.abc import Callable

from bench import throughput
from bench.connections import compare_connections
from bench.figures import Row
from bench.plugin import BenchError
from bench.pod_objects import pod
from bench.pod_sources import write
from bench.processes import processor_s, pss_mb
from bench.throughput import Way
from weave_client import Node as Client
from weave_lab import Lab, LabSpec, Node, Pod

# Each client stays within the limits for one source.
_CLIENTS, _ADDRESSES = 10, 1000
_IDLE_S = 30
# The node itself answers for all these addresses.
_OUTSIDE = "198.18.0.0/16"
_SERVER = """
import socket
server = socket.create_server(("", 9000), backlog=4096)
print(flush=True)
while True:
    server.accept()[0].close()
"""
_CLIENT = f"""
import socket
for number in range({_ADDRESSES}):
    socket.create_connection((f"198.18.{{number // 250}}.{{number % 250 + 1}}", 9000), 5).close()
"""


def rows(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """From a lab of two nodes. Only the first one records."""
    tell("the record of connections")
    spec = LabSpec("b-record", 2, environment={"EXPECT_NPC": "true"}, host="kubernetes")
    with Lab.create(spec) as lab:
        first, second = lab.nodes()
        write(first, "POST", [{"metadata": {"name": "default"}}], folder="/api/v1/namespaces")
        first.launch("npc", environment={"WEAVE_RECORD": "*"})
        second.launch("npc")
        lab.start()
        ours, theirs = _way(first, "recording"), _way(second, "a node that does not record")
        found = compare_connections("new connections while recording", ours, theirs, rounds, 0.7)
        found += throughput.compare("TCP while recording", ours, theirs, rounds, tell)
        return found + _many_edges(first)


def _way(node: Node, name: str) -> Way:
    server, client = (_add(node, f"{role}-{node.name}") for role in ("server", "client"))
    return Way(name, server.enter(), client.enter(), server.address)


def _add(node: Node, name: str) -> Pod:
    write(node, "POST", [pod(name, node.name, "", 0)])
    return node.add_pod(name, f"uid-{name}")


def _many_edges(node: Node) -> list[Row]:
    clients = [_add(node, f"caller-{letter}") for letter in "abcdefghij"[:_CLIENTS]]
    process = node.service_process("npc")
    assert process
    before_mb = pss_mb(process.pid)
    node.exec(["ip", "route", "add", "local", _OUTSIDE, "dev", "lo"])
    with subprocess.Popen(
        [*node.enter(), sys.executable, "-c", _SERVER], stdout=subprocess.PIPE
    ) as server:
        try:
            assert server.stdout
            server.stdout.readline()
            for client in clients:
                client.exec([sys.executable, "-c", _CLIENT])
        finally:
            server.kill()
    before_s = processor_s(process.pid)
    time.sleep(_IDLE_S)
    grown_mb, share = (
        pss_mb(process.pid) - before_mb,
        (processor_s(process.pid) - before_s) / _IDLE_S,
    )
    with Client(node.layout.run_dir) as asked:
        start_s = time.monotonic()
        edges = asked.record(dt.timedelta(hours=1), explain=True).edges
        took_s = time.monotonic() - start_s
    if (count := sum(bool(each.answered) for each in edges)) < _CLIENTS * _ADDRESSES:
        raise BenchError(f"the record has only {count} edges")
    return [
        Row("npc's memory for 10,000 busy edges", f"{grown_mb:.1f} MB", "", grown_mb, unit=" MB"),
        Row("npc's CPU with them", f"{share:.1%}", "", share * 100, unit=" %"),
        Row("reading them with verdicts", f"{took_s:.1f} s", "", took_s, unit=" s"),
    ]
