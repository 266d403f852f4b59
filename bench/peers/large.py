"""How soon large policies take effect, each at its size and at a tenth of it."""

from __future__ import annotations

import itertools
import math
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from random import Random

from bench.peers import api
from bench.peers.network import PODS_A_NODE, Network
from bench.peers.probes import Echo
from bench.plugin import BenchError
from bench.policy.large import PODS, SHAPES
from bench.scale.cluster import Object
from tests import large_policies
from tests.waiting import wait_until

# Below the ports of the policies.
_FIRST_PORT = 700
_BLOCKED_S, _LIMIT_S = 0.05, 120
_CLOSED_S, _GONE_S = 1, 600
_SELECTOR = "labelSelector=large%3Dtrue"


def measure(
    networks: Sequence[Network], settle: Callable[[], None], tell: Callable[[str], None]
) -> dict[str, dict[str, float]]:
    """Returns the milliseconds by policy and network. Infinite: it took over two minutes."""
    found: dict[str, dict[str, float]] = defaultdict(dict)
    ports = itertools.count(_FIRST_PORT)
    for network in networks:
        _add_remote_pods(network)
    for title, (shape, whole) in SHAPES.items():
        for size, network in itertools.product((whole // 10, whole), networks):
            settle()
            port = next(ports)
            seconds = _delay(network, shape(size, Random(0)), port)
            tell(f"  {title.format(size)}: {network.name} {seconds:.2f} s")
            found[title.format(size)][network.name] = 1000 * seconds
            _delete(network, port)
    settle()
    return dict(found)


def _add_remote_pods(network: Network) -> None:
    """They exist only as objects, on a node without an agent."""
    with network.api.session() as session:
        for number in range(PODS - 2 * PODS_A_NODE):
            name, node = f"remote{number}", network.lab.node("n1")
            pod = api.pod(name, node, large_policies.labels(number))
            pod["spec"]["nodeName"] = "remote"
            session.send("POST", api.PODS, pod)
            session.answer()
            status = api.status(node, f"172.30.{number // 250}.{number % 250 + 1}")
            session.send("PATCH", f"{api.PODS}/{name}/status", status)
            session.answer()


def _delete(network: Network, port: int) -> None:
    """Returns when the port is closed again: an agent that waits for iptables looks idle."""

    def is_closed() -> bool:
        with Echo(network.pods["stranger-n1"], network.server, port) as echo:
            return not echo.is_answered(_CLOSED_S)

    network.api.request("DELETE", f"{api.POLICIES}?{_SELECTOR}")
    wait_until(is_closed, _GONE_S, state=lambda: f"{network.name} keeps a deleted policy")


def _delay(network: Network, specs: list[Object], port: int) -> float:
    """From the POST of the last policy until its rule lets a stranger's datagram pass."""
    stranger, [rule] = network.pods["stranger-n1"], specs[-1]["ingress"]
    rule["from"].append({"ipBlock": {"cidr": f"{stranger.address}/32"}})
    rule["ports"].append({"protocol": "UDP", "port": port})
    *others, last = (
        {
            "metadata": {"name": f"large-{number}", "labels": {"large": "true"}},
            "spec": spec | {"podSelector": {"matchLabels": {"role": "server"}}},
        }
        for number, spec in enumerate(specs)
    )
    with Echo(stranger, network.server, port) as echo, network.api.session() as session:
        if echo.is_answered(_BLOCKED_S):
            raise BenchError(f"{network.name}: the policy does not block {stranger.name}")
        for policy in others:
            session.send("POST", api.POLICIES, policy)
            session.answer()
        began = time.perf_counter()
        session.send("POST", api.POLICIES, last)
        session.answer()
        return time.perf_counter() - began if echo.is_answered(_LIMIT_S) else math.inf
