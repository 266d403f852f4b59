"""DNS on plain hosts: the cost of an answer, and the time until a new name resolves everywhere."""

from __future__ import annotations

import os
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from bench.figures import Row, ms
from weave_lab import Lab, LabSpec, Node
from weave_lab.engines import Docker, isolate, shell

# For each name on its input, it prints the time of the first answer.
_CLIENT = """
import sys, time, dns.message, dns.query
for line in sys.stdin:
    query = dns.message.make_query(line.strip(), "A")
    for _ in range(3000):
        if dns.query.udp(query, "169.254.1.1", 10).answer:
            break
        time.sleep(0.01)
    print(time.monotonic(), flush=True)
"""
_QUERIES = 20_000
_ADDRESSES = [f"192.0.2.{number}" for number in range(1, 11)]
_DNSMASQ = "dnsmasq -k -C /dev/null --pid-file= --no-resolv --no-hosts --bind-interfaces"
# It asks for one answer at a time, from so many addresses that none reaches its limit. With a new
# cookie in each query, no two are equal.
_ASKER = """
import os, socket, sys, dns.edns, dns.message
server, count, has_cookie = sys.argv[1], int(sys.argv[2]), sys.argv[3] == "True"
options = [dns.edns.CookieOption(bytes(8), b"")] if has_cookie else None
query = dns.message.make_query("api.weave.local", "A", options=options).to_wire()
sockets = [socket.socket(type=socket.SOCK_DGRAM) for _ in range(200)]
for number, each in enumerate(sockets):
    each.bind((f"127.0.1.{number + 1}", 0))
    each.settimeout(10)
for number in range(count):
    each = sockets[number % len(sockets)]
    each.sendto(query[:-8] + os.urandom(8) if has_cookie else query, (server, 53))
    assert each.recv(512)[7] == 10
"""


def rows(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """All rows, from labs of their own."""
    return [*answer_rows(tell), *_start_rows(rounds, tell)]


def answer_rows(tell: Callable[[str], None]) -> list[Row]:
    """Answers for each second of the server's CPU time, in user space and in the kernel."""
    tell("answers of the name server")
    with Lab.up(LabSpec(name="bench-answers", nodes=1)) as lab, ExitStack() as stack:
        node = lab.node("n1")
        isolate(node)
        node.start("host")
        shell(node, f"weave dns-add {' '.join(_ADDRESSES)} -h api")
        ours = node.service_process("host")
        assert ours
        theirs = None
        if shutil.which("dnsmasq"):
            records = [f"--host-record=api.weave.local,{each}" for each in _ADDRESSES]
            command = [*node.enter(), *_DNSMASQ.split(), "--listen-address=127.0.0.1", *records]
            theirs = stack.enter_context(subprocess.Popen(command))
            stack.callback(theirs.kill)
        found = []
        for has_cookie in (False, True):
            rate, reference = _rate(node, ours.pid, "169.254.1.1", has_cookie), "no dnsmasq found"
            if theirs:
                reference = f"dnsmasq: {_rate(node, theirs.pid, '127.0.0.1', has_cookie):,.0f}"
            measure = "DNS answers with ten addresses for each second of CPU time"
            measure += ", with a new cookie in each query" * has_cookie
            found.append(Row(measure, f"{rate:,.0f}", reference, rate / 1000, unit=" thousand"))
        return found


def _rate(node: Node, pid: int, server: str, has_cookie: bool) -> float:
    def cpu_s() -> float:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    before = cpu_s()
    shell(node, f"{sys.executable} - {server} {_QUERIES} {has_cookie}", _ASKER)
    return _QUERIES / (cpu_s() - before)


def _start_rows(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """The time includes the start of the container."""
    tell("names")
    with Lab.up(LabSpec(name="bench-names", nodes=3)) as lab, ExitStack() as stack:
        pipes, first = [], lab.node("n1")
        for node in lab.nodes():
            isolate(node)
            node.start("host")
            command, pipe = [*node.enter(), sys.executable, "-c", _CLIENT], subprocess.PIPE
            client = stack.enter_context(
                subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True)
            )
            assert client.stdin
            assert client.stdout
            pipes.append((client.stdin, client.stdout))
        Docker(first).start()
        stack.callback(Docker(first).stop)
        shell(first, "until docker network inspect weave; do sleep 0.2; done")
        seconds = []
        for name in (f"c{number}" for number in range(rounds)):
            shell(first, f"docker create --network weave --name {name} busybox sleep 60")
            for questions, _ in pipes:
                print(name, file=questions, flush=True)
            began = time.monotonic()
            shell(first, f"docker start {name}")
            seconds.append(max(float(answers.readline()) for _, answers in pipes) - began)
            shell(first, f"docker rm -f {name}")
    median = statistics.median(seconds)
    measure = "`docker start` until the name resolves on 3 hosts"
    return [Row(measure, f"{ms(median)}, at most {ms(max(seconds))}", "", median, unit=" s")]
