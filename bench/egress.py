"""Egress addresses: TCP through a gateway, the cost for other pods, and the time of a failover."""

from __future__ import annotations

import contextlib
import statistics
import time
from collections.abc import Callable, Iterator

from bench import handmade, throughput
from bench.figures import Row, ms
from bench.plugin import BenchError
from bench.throughput import Way
from weave_lab import Lab, LabSpec, Pod
from weave_lab.command import check, run
from weave_lab.underlay import BRIDGE, ip_batch

FAILOVER_S = 10.0
_SERVER = "10.99.0.100"
_ADDRESSES = {"n2": "10.99.0.202", "n3": "10.99.0.203"}
_PATIENCE_S = 60.0


def rows(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """All rows, from labs of their own."""
    tell("egress addresses")
    value = {"WEAVE_EGRESS": "default/pay-*=" + "+".join(_ADDRESSES.values())}
    with Lab.up(LabSpec("bench-egress", 3, environment=value)) as lab, _server(lab) as server:
        n1 = lab.node("n1")
        for name, address in _ADDRESSES.items():
            check([*lab.node(name).enter(), "ip", "address", "add", address, "dev", "eth0"])
        between = _between_nodes(lab, "TCP between nodes")
        pod = n1.add_pod("pay-0")
        _wait_s(pod)
        through = Way("weave-net", server, pod.enter(), _SERVER)
        found = throughput.compare("TCP through a gateway", through, between, rounds, tell)
        with Lab.up(LabSpec("bench-noegress", 3)) as other:
            without = _between_nodes(other, "a cluster without egress")
            found += throughput.compare("TCP of other pods", between, without, rounds, tell)
        kinds = ("pay-", "plain-")
        adds = [[n1.add_pod(f"{k}{n + 1}").record.add_s for k in kinds] for n in range(rounds)]
        ours, plain = (statistics.median(each) for each in zip(*adds, strict=True))
        found.append(Row("ADD of a selected pod", ms(ours), f"other pod {ms(plain)}", ours / plain))
        took_s = _failover_s(lab, pod)
    return [
        *found,
        Row("failover of a gateway", f"{took_s:.1f} s", "", took_s, FAILOVER_S, unit=" s"),
    ]


@contextlib.contextmanager
def _server(lab: Lab) -> Iterator[list[str]]:
    """A host on the underlay, with the MTU of a pod. Yields the command that leads there."""
    name = f"{lab.name}-server"
    check(["ip", "netns", "add", name])
    try:
        plug = f"link add server type veth peer name eth0 netns {name}"
        ip_batch(lab.layout.wire_netns, [plug, f"link set server master {BRIDGE} up"])
        ip_batch(name, [f"addr add {_SERVER}/24 dev eth0", f"link set eth0 mtu {handmade.MTU} up"])
        yield ["nsenter", f"--net=/run/netns/{name}", "--"]
    finally:
        run(["ip", "netns", "delete", name])


def _between_nodes(lab: Lab, name: str) -> Way:
    handmade.make_bare(lab.layout.wire_netns)
    client, server = (lab.node(node).add_pod("a") for node in ("n1", "n2"))
    return Way(name, server.enter(), client.enter(), server.address)


def _failover_s(lab: Lab, pod: Pod) -> float:
    """From the moment at which the gateway loses its network without notice."""
    routes = check([*pod.node.enter(), "ip", "route", "show", "table", "67840", "default"])
    gateway = next(node for node in lab.nodes() if f"via {node.address} " in routes)
    ip_batch(lab.layout.wire_netns, [f"link set {gateway.name} nomaster"])
    return _wait_s(pod)


def _wait_s(pod: Pod) -> float:
    """The time until the server answers."""
    began = time.monotonic()
    while pod.exec(["ping", "-n", "-c1", "-W0.1", _SERVER]).returncode:
        if time.monotonic() > began + _PATIENCE_S:
            raise BenchError(f"{pod.name} has no egress gateway after {_PATIENCE_S:g} s")
    return time.monotonic() - began
