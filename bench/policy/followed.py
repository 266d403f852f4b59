"""What `weave flows --follow` costs while a pod opens many connections."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from bench.figures import Row
from bench.plugin import BenchError
from bench.processes import pid_of, processor_s
from tests.lab.faults.scene import add_pod, lab_with_npc, request
from weave_lab import LabSpec, Node
from weave_lab.services import NPC

RATE = 1000
MEASURED_S = 20
# The first datagrams fill caches.
_WARM_UP_S = 3
_POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
_PEERS = [{"podSelector": {"matchLabels": {"app": "web"}}}]
_POLICY = {
    "metadata": {"namespace": "default", "name": "open"},
    "spec": {"podSelector": {}, "ingress": [{"from": _PEERS}]},
}
# Opens connections over UDP, ten each time, to a number of ports of the target. Connection tracking
# forgets each after 30 s, and only then is its source port used again.
_OPEN = """
import socket, sys, time
target, rate, ports = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
begun, sent = time.monotonic(), 0
while True:
    time.sleep(max(0, begun + sent / rate - time.monotonic()))
    for _ in range(10):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as made:
            made.bind(("", 1024 + sent % 64000))
            made.sendto(b"", (target, 10000 + sent % ports))
        sent += 1
"""


def rows(folder: Path) -> list[Row]:
    """The CPU time of npc, for connections to one port and to many."""
    spec = LabSpec(name="b-flows", nodes=1, host="kubernetes", environment={"EXPECT_NPC": "true"})
    with lab_with_npc(spec) as lab:
        node = lab.node("n1")
        request(node, "POST", _POLICIES, _POLICY)
        client, target = add_pod(node, "client", "web"), add_pod(node, "target", "db")
        found = []
        for ports in (1, RATE):
            load = [sys.executable, "-ISc", _OPEN, target.address, str(RATE), str(ports)]
            with _running(node, [*client.enter(), *load], Path(os.devnull)):
                found.append(_row(node, ports, folder / str(ports)))
        return found


def _row(node: Node, ports: int, output: Path) -> Row:
    alone = _share(node)
    with _running(node, [*node.enter(), "weave", "flows", "--follow", "-o", "json"], output):
        share = _share(node)
    flows = [json.loads(line)["connections"] for line in output.read_text().splitlines()[:-1]]
    if not flows:
        raise BenchError("npc has reported no connection")
    return Row(
        f"CPU of npc while a caller follows {RATE} new connections a second, ports: {ports}",
        f"{share:.2f} %, {sum(flows)} connections in {len(flows)} lines",
        f"{alone:.2f} % without a caller",
        share,
        unit=" %",
    )


def _share(node: Node) -> float:
    """The part of one CPU that npc uses, in percent."""
    time.sleep(_WARM_UP_S)
    pid = pid_of(node, NPC)
    before, begun = processor_s(pid), time.monotonic()
    time.sleep(MEASURED_S)
    return (processor_s(pid) - before) / (time.monotonic() - begun) * 100


@contextmanager
def _running(node: Node, command: Sequence[str], output: Path) -> Iterator[None]:
    with (
        output.open("w") as opened,
        subprocess.Popen(command, stdout=opened, env=node.environment()) as process,
    ):
        try:
            yield
        finally:
            process.kill()
