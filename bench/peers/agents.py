"""How soon an agent has done its work, and its memory."""

from __future__ import annotations

import statistics
import time
from collections import defaultdict
from collections.abc import Sequence

from bench.peers import api, memory, policies
from bench.peers.network import Network
from bench.peers.probes import Echo
from bench.plugin import BenchError

_FIRST_PORT = 7001
# In this time an agent finishes the work of a sample, which would slow down the next one.
_PAUSE_S = 0.25
_BLOCKED_S = 0.02


def measure(networks: Sequence[Network], samples: int) -> dict[str, dict[str, float]]:
    """The figures by measure and network. Times are medians, and the networks take turns."""
    found: dict[str, dict[str, float]] = defaultdict(dict)
    times: dict[tuple[str, str], list[float]] = defaultdict(list)
    for number in range(samples):
        for network in networks:
            for title, seconds in (_add(network, number) | _allow(network, number)).items():
                times[title, network.name].append(seconds)
    for (title, name), each in times.items():
        found[f"{title}, ms"][name] = 1000 * statistics.median(each)
    for network in networks:
        pids = network.agents["n2"]
        whole, anonymous = memory.pss_mib(pids)
        found["PSS of a node's agent, MiB"][network.name] = whole
        found["its anonymous part, MiB"][network.name] = anonymous
        found["its eBPF maps in the kernel, MiB"][network.name] = memory.maps_mib(pids)
    return dict(found)


def _add(network: Network, number: int) -> dict[str, float]:
    """The server's node must learn that the new pod is a client. Its status is sent at once."""
    node = network.lab.node("n1")
    pod = network.schedule(f"new{number}", node, {"role": "client"})
    time.sleep(_PAUSE_S)
    with Echo(pod, network.server, _FIRST_PORT) as echo, network.api.session() as session:
        began = time.perf_counter()
        _, add_s, result = network.attach(pod, session)
        echo.wait(network.name)
        reached_s = time.perf_counter() - began
        session.answer()
    network.plugins[node.name].call("DEL", pod.name, result)
    network.plugins[node.name].remove_sandbox(pod.name)
    network.api.request("DELETE", f"{api.PODS}/{pod.name}?gracePeriodSeconds=0")
    time.sleep(_PAUSE_S)
    return {"ADD": add_s, "from the start of ADD until a remote server answers": reached_s}


def _allow(network: Network, number: int) -> dict[str, float]:
    """Each sample has another port, so that no earlier connection is known."""
    port = _FIRST_PORT + 1 + number
    policy, stranger = policies.to_server("stranger", port), network.pods["stranger-n1"]
    with Echo(stranger, network.server, port) as echo, network.api.session() as session:
        if echo.is_answered(_BLOCKED_S):
            raise BenchError(f"{network.name}: the policy does not block {stranger.name}")
        began = time.perf_counter()
        session.send("POST", api.POLICIES, policy)
        echo.wait(network.name)
        seconds = time.perf_counter() - began
        session.answer()
    network.api.request("DELETE", f"{api.POLICIES}/{policy['metadata']['name']}")
    return {"from the POST of a policy until it lets a packet pass": seconds}
