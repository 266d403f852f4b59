"""What recording costs: for connections, for DNS lookups, and in npc's memory."""

from __future__ import annotations

import datetime as dt
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from bench import throughput
from bench.connections import COUNT, compare_connections, in_turns, pinned
from bench.figures import Row
from bench.lookups import RESOLVER, resolver
from bench.plugin import BenchError
from bench.pod_objects import pod
from bench.pod_sources import write
from bench.processes import processor_s, pss_mb
from bench.throughput import Way
from weave_client import Node as Client
from weave_lab import Lab, LabSpec, Node, Pod
from weave_npc.record import answer_copies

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
# For each line, it makes so many lookups with a new socket each, and prints their rate.
_ASKER = f"""
import socket, sys, time, dns.message
queries = [dns.message.make_query(f"255-{{n}}.example.org", "A").to_wire() for n in range(100)]
for count in map(int, sys.stdin):
    start = time.perf_counter()
    for number in range(count):
        with socket.socket(type=socket.SOCK_DGRAM) as line:
            line.settimeout(5)
            line.sendto(queries[number % 100], ("{RESOLVER}", 53))
            line.recv(512)
    print(count / (time.perf_counter() - start), flush=True)
"""
# Below the limit of one pod, so that the kernel copies each answer.
_LOOKUPS_PER_S, _LOOKUPS_S = 1000, 10


def rows(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """From a lab of two nodes. Only the first one records."""
    tell("the record of connections")
    spec = LabSpec("b-record", 2, environment={"EXPECT_NPC": "true"}, host="kubernetes")
    with Lab.create(spec) as lab:
        first, second = lab.nodes()
        write(first, "POST", [{"metadata": {"name": "default"}}], folder="/api/v1/namespaces")
        first.launch("npc", environment={"WEAVE_RECORD": "*", "WEAVE_NAME_SERVERS": RESOLVER})
        second.launch("npc")
        lab.start()
        ours, theirs = _way(first, "recording"), _way(second, "a node that does not record")
        found = compare_connections("new connections while recording", ours, theirs, rounds, 0.7)
        found += throughput.compare("TCP while recording", ours, theirs, rounds, tell)
        with resolver(lab):
            found.append(in_turns("lookups while recording", ours, theirs, rounds, _asking))
            found.append(_reading_answers(first, ours))
        return found + _many_edges(first)


def _way(node: Node, name: str) -> Way:
    server, client = (_add(node, f"{role}-{node.name}") for role in ("server", "client"))
    return Way(name, server.enter(), client.enter(), server.address)


def _add(node: Node, name: str) -> Pod:
    write(node, "POST", [pod(name, node.name, "", 0)])
    return node.add_pod(name, f"uid-{name}")


@contextmanager
def _asking(way: Way) -> Iterator[Callable[[], float]]:
    with pinned(way.client, min(os.sched_getaffinity(0)), sys.executable, "-c", _ASKER) as client:

        def rate() -> float:
            print(COUNT, file=client.stdin, flush=True)
            if not (line := client.stdout and client.stdout.readline()):
                raise BenchError(f"{way.name}: the lookups failed")
            return float(line)

        rate()
        yield rate


def _reading_answers(node: Node, way: Way) -> Row:
    """npc reads the copies later, so the rate of lookups does not show its work."""
    process = node.service_process("npc")
    assert process
    with _asking(way) as rate:
        before_s, start_s = processor_s(process.pid), time.monotonic()
        for made in range(0, _LOOKUPS_PER_S * _LOOKUPS_S, COUNT):
            time.sleep(max(0, start_s + made / _LOOKUPS_PER_S - time.monotonic()))
            rate()
        share = (processor_s(process.pid) - before_s) / (time.monotonic() - start_s)
    if "255-1.example.org" not in (node.layout.run_dir / answer_copies.NAME).read_text():
        raise BenchError("npc has not learned the names of the lookups")
    return Row("npc's CPU with 1,000 lookups a second", f"{share:.1%}", "", share * 100, unit=" %")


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
