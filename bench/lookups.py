"""What a policy with domain names adds to a DNS lookup, for its pods and for the others."""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from bench import throughput
from bench.figures import Row, percentile
from bench.plugin import BenchError
from bench.pod_objects import pod
from bench.pod_sources import write
from bench.throughput import Way
from weave_lab import Lab, LabSpec, Node, Pod
from weave_lab.layout import NETNS_ROOT

RESOLVER = "10.99.0.254"
_GROUP = "/apis/policy.networking.k8s.io"
_LOOKUPS = 100
# It answers `7-9.DOMAIN` with 198.18.7.9.
_SERVER = """
import socket
line = socket.socket(type=socket.SOCK_DGRAM)
line.bind(("", 53))
print(flush=True)
while True:
    query, client = line.recvfrom(512)
    address = bytes([198, 18, *map(int, query[13 : 13 + query[12]].split(b"-"))])
    record = bytes.fromhex("c00c 0001 0001 0000012c 0004") + address
    line.sendto(query[:2] + bytes.fromhex("8180 0001 0001 0000 0000") + query[12:] + record, client)
"""
# Like a stub resolver, it takes a new socket for each lookup. npc sleeps between two of them.
_CLIENT = """
import json, socket, sys, time, dns.message
seconds = []
for name in sys.argv[2:]:
    query = dns.message.make_query(name, "A").to_wire()
    with socket.socket(type=socket.SOCK_DGRAM) as line:
        line.settimeout(5)
        start = time.perf_counter()
        line.sendto(query, (sys.argv[1], 53))
        line.recv(512)
        seconds.append(time.perf_counter() - start)
    time.sleep(0.005)
print(json.dumps(seconds))
"""
# By the round and the number of a lookup.
_NAMES = {
    "a name that no rule has": "{}-{}.example.com",
    "an allowed name with a known address": "255-1.example.org",
    "an allowed name with a new address": "{}-{}.example.org",
}


def rows(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """From a lab of two nodes. Only the first one has a pod that the policy selects."""
    tell("lookups with domain names in a policy")
    environment = {"EXPECT_NPC": "true", "WEAVE_NAME_SERVERS": RESOLVER}
    with Lab.create(LabSpec("b-lookups", 2, environment=environment, host="kubernetes")) as lab:
        for folder, name in ((_GROUP, "v1alpha2"), ("/api/v1/namespaces", "default")):
            write(lab.node("n1"), "POST", [{"metadata": {"name": name}}], folder=folder)
        for node in lab.nodes():
            node.launch("npc")
        lab.start()
        first, second = lab.nodes()
        _put_policy(first)
        selected, beside = _add(first, "selected"), _add(first, "beside")
        elsewhere = _add(second, "elsewhere")
        with resolver(lab):
            found = [_delay(what, selected, elsewhere, rounds) for what in _NAMES]
            _must_be_learned(first)
            found.append(_delay(next(iter(_NAMES)), beside, elsewhere, rounds))
        ours, theirs = (
            Way(name, server.enter(), _add(node, f"client-{node.name}").enter(), server.address)
            for name, node, server in (("ours", first, beside), ("another node", second, elsewhere))
        )
        measure = "TCP of other pods on a node with domain names"
        return found + throughput.compare(measure, ours, theirs, rounds, tell)


def _delay(what: str, ours: Pod, reference: Pod, rounds: int) -> Row:
    seconds: dict[str, list[float]] = {ours.name: [], reference.name: []}
    for number in range(rounds):
        names = [_NAMES[what].format(number, each) for each in range(_LOOKUPS)]
        for asker in (ours, reference):
            done = asker.exec([sys.executable, "-c", _CLIENT, RESOLVER, *names])
            if done.returncode:
                raise BenchError(f"a lookup of {asker.name} failed: {done.stderr}")
            seconds[asker.name] += json.loads(done.stdout)
    mine, theirs = (statistics.median(each) * 1000 for each in seconds.values())
    slow = percentile(seconds[ours.name], 99) * 1000
    measure = f"added to a lookup of {what}, for the pod `{ours.name}`"
    shown = f"{mine:.2f} ms, p99 {slow:.2f} ms"
    return Row(measure, shown, f"{theirs:.2f} ms", mine - theirs, unit=" ms")


def _must_be_learned(node: Node) -> None:
    if "198.18.255.1" not in node.exec(["nft", "list", "ruleset"]).stdout:
        raise BenchError("npc has not learned the addresses of the lookups")


def _add(node: Node, name: str) -> Pod:
    item = pod(name, node.name, "", 0)
    item["metadata"]["labels"] = {"app": name}
    write(node, "POST", [item])
    return node.add_pod(name, f"uid-{name}")


def _put_policy(node: Node) -> None:
    subject = {"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": "selected"}}}
    rules = [
        {"action": "Accept", "to": [{"domainNames": ["*.example.org"]}]},
        {"action": "Deny", "to": [{"networks": ["198.18.0.0/15"]}]},
    ]
    spec = {"tier": "Admin", "priority": 1, "subject": {"pods": subject}, "egress": rules}
    folder = f"{_GROUP}/v1alpha2/clusternetworkpolicies"
    write(node, "POST", [{"metadata": {"name": "names"}, "spec": spec}], folder=folder)


@contextmanager
def resolver(lab: Lab) -> Iterator[None]:
    """Runs a resolver at `RESOLVER`, on the network between the nodes."""
    enter = "nsenter", f"--net={NETNS_ROOT / lab.layout.wire_netns}"
    command = [*enter, sys.executable, "-c", _SERVER]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout
            server.stdout.readline()
            yield
        finally:
            server.kill()
