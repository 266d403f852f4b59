"""Two nodes with one pod network, their pods, and the check of their policy."""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

from bench import handmade, plugin, settings, throughput
from bench.peers import api, policies, probes
from bench.peers.api import Api, Session
from bench.peers.probes import Pod
from bench.plugin import BenchError, Plugin
from bench.throughput import Way
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node, processes
from weave_lab.cni import BIN_DIR

MTU = handmade.MTU
PODS_A_NODE = 30
_ALLOWED = {"client-n1", "client-n2"}
_STRANGERS = {"stranger-n1", "stranger-n2"}
_MANY_POLICIES_S = 300


class Product(Protocol):
    """What differs between pod networks."""

    @property
    def name(self) -> str: ...

    @property
    def has_policies(self) -> bool: ...

    def start(self, network: Network) -> None:
        """Returns when each node has its conflist and can add pods."""

    def finish(self, network: Network) -> None:
        """Adds the Service. Returns when packets take the path that is to be measured."""

    def describe(self, network: Network) -> str:
        """Its version and settings."""


@dataclass
class Network:
    """The server is on n2. Each node has a client, a stranger and a witness."""

    product: Product
    lab: Lab
    api: Api
    # The processes of each node's agent.
    agents: dict[str, list[int]] = field(default_factory=dict)
    plugins: dict[str, Plugin] = field(default_factory=dict)
    pods: dict[str, Pod] = field(default_factory=dict)
    uids: dict[str, str] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return self.product.name

    @property
    def server(self) -> Pod:
        return self.pods["server"]

    def way(self, node: str) -> Way:
        """From the client on a node to the server."""
        ends = self.server.enter(), self.pods[f"client-{node}"].enter()
        return Way(
            self.name, *ends, self.server.address, burst=throughput.BURST // settings.SHORTER
        )

    def launch(
        self, node: Node, name: str, command: Sequence[str], variables: Mapping[str, str]
    ) -> None:
        """Starts a process of a node's agent. It ends with the lab."""
        with (node.layout.log_dir / f"{name}.log").open("ab") as log:
            argv, environment = [*node.enter(), *command], {**node.environment(), **variables}
            pid = processes.spawn(argv, environment, stdout=log.fileno(), stderr=log.fileno())
        processes.ProcessRecord.of(pid).save(node.record_path(name))
        self.agents.setdefault(node.name, []).append(pid)

    def logs(self) -> str:
        """The last lines of each process on the server's node."""
        paths = sorted(self.lab.node("n2").layout.log_dir.iterdir())
        lines = (line for path in paths for line in path.read_text().splitlines()[-5:])
        return "\n".join([f"{self.name} has logged:", *lines])

    def schedule(self, name: str, node: Node, labels: dict[str, str]) -> Pod:
        """Creates the object and the sandbox of a pod."""
        made = self.api.request("POST", api.PODS, api.pod(name, node, labels))
        self.uids[name] = made["metadata"]["uid"]
        self.plugins[node.name].make_sandbox(name)
        return Pod(name, node)

    def attach(self, pod: Pod, session: Session) -> tuple[Pod, float, Any]:
        """Runs ADD and sends the pod's status. Also returns the seconds and the result of ADD."""
        seconds, result = self.plugins[pod.node.name].call("ADD", pod.name)
        address = result["ips"][0]["address"].partition("/")[0]
        session.send("PATCH", f"{api.PODS}/{pod.name}/status", api.status(pod.node, address))
        return replace(pod, address=address), seconds, result

    def add_kube_proxy_rule(self) -> None:
        for node in self.lab.nodes():
            settings.add_service(node.enter(), self.server.address)

    def check(self) -> None:
        """Raises BenchError unless the agents still run, and only the clients reach the server."""
        pids = [pid for each in self.agents.values() for pid in each]
        if len(processes.records(pids)) != len(pids):
            raise BenchError(f"a process has ended. {self.logs()}")
        if found := faults(self._reaching(), has_policy=self.product.has_policies):
            raise BenchError(f"{self.name}: {', '.join(found)}")

    def add_many_policies(self) -> None:
        """Returns when both nodes enforce the last one."""
        with self.api.session() as session:
            for policy in policies.many():
                session.send("POST", api.POLICIES, policy)
                session.answer()
        one, other = self.pods["witness-n1"], self.pods["witness-n2"]
        wait_until(
            lambda: not probes.reaching(one, [other]) and not probes.reaching(other, [one]),
            _MANY_POLICIES_S,
            state=self.logs,
        )
        self._wait_for(_ALLOWED)

    def populate(self) -> None:
        """Adds the pods, and the policy after it has seen that nothing else blocks strangers."""
        with self.api.session() as session:
            for name, node, labels in _pods(self.lab):
                self.pods[name], _, _ = self.attach(self.schedule(name, node, labels), session)
                session.answer()
        self._wait_for(_ALLOWED | _STRANGERS)
        one, other = self.pods["witness-n1"], self.pods["witness-n2"]
        wait_until(lambda: bool(probes.reaching(one, [other])), state=self.logs)
        if self.product.has_policies:
            self.api.request("POST", api.POLICIES, policies.to_server("client"))
            self._wait_for(_ALLOWED)

    def _reaching(self) -> set[str]:
        return probes.reaching(self.server, [self.pods[name] for name in _ALLOWED | _STRANGERS])

    def _wait_for(self, names: set[str]) -> None:
        wait_until(
            lambda: self._reaching() == names,
            state=lambda: f"{self._reaching()} reach the server, and {names} should. {self.logs()}",
        )


def faults(reaching: set[str], *, has_policy: bool) -> list[str]:
    """What is wrong if these pods reach the server."""
    allowed = _ALLOWED if has_policy else _ALLOWED | _STRANGERS
    return [f"the policy does not block {name}" for name in sorted(reaching - allowed)] + [
        f"{name} does not reach the server" for name in sorted(allowed - reaching)
    ]


def write_conflist(node: Node, version: str, config: Mapping[str, Any]) -> None:
    network = {"name": "peer", "cniVersion": version, "plugins": [config]}
    (node.layout.conf_dir / "10-peer.conflist").write_text(json.dumps(network))


@contextlib.contextmanager
def running(product: Product, number: int) -> Iterator[Network]:
    """Each network has a lab and an API server of its own."""
    with contextlib.ExitStack() as stack:
        lab = stack.enter_context(Lab.create(LabSpec(f"peers-{os.getpid()}-{number}", nodes=2)))
        handmade.make_bare(lab.layout.wire_netns)
        network = Network(product, lab, stack.enter_context(api.running(lab)))
        product.start(network)
        for node in lab.nodes():
            config = json.loads(node.network().plugin_input(0, None))
            executable = f"{BIN_DIR}/{config['type']}"
            made = stack.enter_context(
                plugin.started(product.name, executable, config, BIN_DIR, node.enter())
            )
            network.plugins[node.name] = replace(made, names_pods=True, uids=network.uids)
        network.populate()
        product.finish(network)
        yield network


def _pods(lab: Lab) -> Iterator[tuple[str, Node, dict[str, str]]]:
    """The measured pods are the last ones, in case a network tries the rules of each in turn."""
    for node in lab.nodes():
        roles = {f"{role}-{node.name}": role for role in ("witness", "stranger", "client")}
        roles |= {"server": "server"} if node.name == "n2" else {}
        idle = {f"idle{n}-{node.name}": "idle" for n in range(PODS_A_NODE - len(roles))}
        first = node.layout.number * PODS_A_NODE
        for number, (name, role) in enumerate((idle | roles).items(), first):
            yield name, node, {"role": role} | ({} if role == "witness" else policies.app(number))
