"""`make bench-pods`: what a change of a pod costs with each `networkPolicy.podSource`.

A lab of three nodes runs with each source, and with the default values once for each size of
cluster. The API server then has as many Nodes, all but three of them still joining. The labels of
pods on the first node change, one after the other. CPU time and bytes are those of the second node.
The rest is arithmetic on these figures, for clusters of 100 and 1,000 nodes. Needs root.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import sys
import time
from pathlib import Path
from typing import NamedTuple

from bench.pod_objects import Object, pod
from weave_lab import Lab, LabSpec, Node
from weave_model.prefix import Prefix, format_address

PODS = "/api/v1/namespaces/default/pods"
NODES = "/api/v1/nodes"
# The policy service publishes its pods at most ten times a second.
PERIOD_S = 0.15
SETTLE_S = 5.0
# The number of events from a pod's creation to its end. The API server sends nine: creation, choice
# of a node, four status changes at the start, two at the end, and deletion. The mesh sends two: the
# pod has an address, and it is gone.
API_EVENTS, MESH_EVENTS = 9, 2
# On each node, one pod starts and one ends in this time.
POD_PERIOD_S = 100.0
# The CPU time of an API server for one event and one watcher. It was measured with 100
# watchers of Kubernetes 1.36.
SERVER_S = 0.35e-3
CLUSTERS = (100, 1000)
APPLICATIONS = ("checkout", "catalog", "payment-worker", "search-api", "mail")
# Writes objects from lines with method, path and JSON.
WRITE = """
import http.client, ssl, sys, time
for line in sys.stdin:
    method, path, body = line.split(" ", 2)
    context = ssl._create_unverified_context()
    client = http.client.HTTPSConnection("10.99.0.254", 6443, context=context)
    client.request(method, path, body, {"Authorization": "Bearer a-token"})
    answer = client.getresponse()
    assert answer.status == 200, answer.read()
    time.sleep(float(sys.argv[1]))
"""


class Usage(NamedTuple):
    """Counters of a node, or their increase by one change of a pod."""

    received_bytes: float
    npc_s: float
    gossip_s: float

    @classmethod
    def of(cls, node: Node) -> Usage:
        """The current counters."""
        received = node.exec(["cat", "/sys/class/net/eth0/statistics/rx_bytes"]).stdout
        return cls(int(received), _processor_s(node, "npc"), _processor_s(node, "gossip"))

    def since(self, before: Usage) -> Usage:
        """The difference."""
        return Usage(*(now - then for now, then in zip(self, before, strict=True)))


class Cost(NamedTuple):
    """Of one change of a pod for a node that does not run it, and the source that npc names."""

    used: Usage
    source: str


def measure(source: str, pods: int, changes: int, nodes: int = 3) -> Cost:
    """`source` is empty for the default."""
    environment = {"EXPECT_NPC": "true"} | ({"WEAVE_POD_SOURCE": source} if source else {})
    spec = LabSpec(name="b-pods", nodes=3, host="kubernetes", environment=environment)
    with Lab.create(spec) as lab:
        for node in lab.nodes():
            node.launch("npc")
        lab.start()
        owner, witness = lab.node("n1"), lab.node("n2")
        add_joining_nodes(owner, nodes - 3)
        # The other pods exist only at the API server, with the next addresses.
        write(owner, "POST", [pod("first-0", "n1", "", 0)])
        first = Prefix.parse(owner.add_pod("first-0", "uid-first-0").address)
        addresses = [format_address(first.family, first.address + each) for each in range(1, pods)]
        # Each pod belongs to its own application, as most pods of a node do.
        names = [f"{APPLICATIONS[number % 5]}-{number}" for number in range(pods)]
        listed = [
            (f"{name}-x7k2p", "n1", each) for name, each in zip(names, addresses, strict=False)
        ]
        write(owner, "POST", [pod(*each, 0) for each in listed])
        time.sleep(SETTLE_S)
        before = Usage.of(witness)
        started = time.monotonic()
        changed = [pod(*listed[each % len(listed)], each + 1) for each in range(changes)]
        write(owner, "PUT", changed, PERIOD_S)
        busy, busy_s = Usage.of(witness).since(before), time.monotonic() - started
        before = Usage.of(witness)
        time.sleep(busy_s)
        idle = Usage.of(witness).since(before)
        [in_use] = re.findall(r"PodSource: (\w+)", witness.exec(["weave", "status"]).stdout)
    return Cost(Usage(*(each / changes for each in busy.since(idle))), in_use)


def add_joining_nodes(node: Node, count: int) -> None:
    """Creates Nodes whose kubelets wait for a pod network."""
    status = {"conditions": [{"type": "Ready", "status": "False"}]}
    write(node, "POST", [each | {"status": status} for each in _joining(count)], folder=NODES)


def remove_joining_nodes(node: Node, count: int) -> None:
    """Deletes some of them."""
    write(node, "DELETE", _joining(count), folder=NODES)


def _joining(count: int) -> list[Object]:
    return [{"metadata": {"name": f"joining-{number}"}} for number in range(count)]


def write(
    node: Node, method: str, items: list[Object], period_s: float = 0, folder: str = PODS
) -> None:
    """Writes objects to the API server one after the other."""
    lines = []
    for item in items:
        path = folder if method == "POST" else f"{folder}/{item['metadata']['name']}"
        lines.append(f"{method} {path} {json.dumps(item)}\n")
    done = node.exec(
        [sys.executable, "-c", WRITE, str(period_s)], stdin="".join(lines), timeout_s=300
    )
    if done.returncode != 0:
        raise RuntimeError(done.stderr)


def table(api: Cost, mesh: Cost, default: dict[int, Cost]) -> str:
    """The figures as Markdown. `default` is by the number of nodes."""
    lines = ["| nodes | measure | api | mesh | default |", "|---|---|---|---|---|"]
    # Each node publishes its pods with both sources.
    object_bytes = api.used.received_bytes - mesh.used.received_bytes
    for nodes, cost in default.items():
        columns = [_figures(each, nodes, object_bytes) for each in (api, mesh, cost)]
        lines += (
            f"| {nodes} | {name} | {' | '.join(each[name] for each in columns)} |"
            for name in columns[0]
        )
    return "\n".join(lines)


def _figures(cost: Cost, nodes: int, object_bytes: float) -> dict[str, str]:
    used, has_all = cost.used, cost.source == "api"
    events, documents = API_EVENTS * nodes / POD_PERIOD_S, MESH_EVENTS * nodes / POD_PERIOD_S
    # With the mesh as source, the API server sends a pod only to its own node.
    sent = events * (nodes if has_all else 1)
    from_api = object_bytes if has_all else 0
    received = events * from_api + documents * (used.received_bytes - from_api)
    busy = (events if has_all else documents) * used.npc_s + documents * used.gossip_s
    return {
        "source in use": cost.source,
        "one change of a pod: received by another node": f"{used.received_bytes / 1e3:.1f} kB",
        "CPU time of its npc": f"{used.npc_s * 1e3:.2f} ms",
        "CPU time of its gossip": f"{used.gossip_s * 1e3:.2f} ms",
        "sent by the API server": f"{sent * object_bytes / 1e6:.1f} MB/s",
        "CPUs of the API server for that": f"{sent * SERVER_S:.2f}",
        "received by a node": f"{received / 1e3:.0f} kB/s",
        "CPU of a node": f"{busy * 100:.1f} %",
    }


def _processor_s(node: Node, service: str) -> float:
    """The CPU time of a service so far, user and system (proc(5), fields 14 and 15)."""
    process = node.service_process(service)
    if process is None:
        raise RuntimeError(f"{service} has ended")
    fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def main() -> None:
    """Prints the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pods", type=int, default=30, help="pods of a node")
    parser.add_argument("--changes", type=int, default=300)
    given = parser.parse_args()
    api, mesh = (measure(source, given.pods, given.changes) for source in ("api", "mesh"))
    default = {nodes: measure("", given.pods, given.changes, nodes) for nodes in CLUSTERS}
    print(table(api, mesh, default))


if __name__ == "__main__":
    main()
