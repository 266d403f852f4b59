"""DNS on plain hosts: the time until a new name resolves on all hosts."""

from __future__ import annotations

import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack

from bench.figures import Row, ms
from weave_lab import Lab, LabSpec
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


def rows(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """One row, from a lab of its own. The time includes the start of the container."""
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
