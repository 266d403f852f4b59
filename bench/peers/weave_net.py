"""weave-net, with all processes of the chart's agent."""

from __future__ import annotations

import secrets
from dataclasses import dataclass

from bench import settings
from bench.peers.network import MTU, Network
from bench.scale.agent import Agent
from tests.lab.fast_path.test_fast_path import ON, fast_path
from tests.lab.paths.test_paths import paths
from tests.waiting import wait_until


@dataclass(frozen=True, slots=True)
class WeaveNet:
    is_fast: bool
    is_direct: bool
    has_policies = True

    @property
    def name(self) -> str:
        values = ["`direct`"] * self.is_direct + ["`fastPath`"] * self.is_fast
        return f"weave-net with {' and '.join(values)}" if values else "weave-net"

    def start(self, network: Network) -> None:
        variables = {
            name: settings.CHART[name] for name in ("WEAVE_ENCRYPTION", "WEAVE_RESERVE_MTU")
        }
        variables |= (ON if self.is_fast else {}) | (settings.DIRECT if self.is_direct else {})
        secret, nodes = secrets.token_hex(32), network.lab.nodes()
        for node in nodes:
            agent = Agent(network.lab, network.api.address, secret, node.name, variables)
            network.agents[node.name] = list(agent.pids.values())
        for node in nodes:
            node.wait_ready()

    def finish(self, network: Network) -> None:
        network.add_kube_proxy_rule()
        nodes, kinds = network.lab.nodes(), ["direct" if self.is_direct else "vxlan"] * 2
        wait_until(lambda: [path["Kind"] for n in nodes for path in paths(n).values()] == kinds)
        if self.is_fast:
            wait_until(lambda: not any(fast_path(node)["Reason"] for node in nodes))

    def describe(self, network: Network) -> str:
        version = network.lab.node("n1").exec(["weave", "--version"]).stdout.strip()
        return f"{version}; `reserveMtu: false`, for the peers' MTU of {MTU}"
