"""A node where npc admits each pod: its ADD compared with a reference plugin, and its idle cost."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

from bench import attach, handmade, processes
from bench.figures import Row
from bench.plugin import Plugin, ptp, started
from bench.pod_objects import pod
from bench.pod_sources import write
from weave_lab import Lab, LabSpec, Node
from weave_lab.cni import BIN_DIR, load_network
from weave_lab.services import NPC, SERVICES

MEDIAN_FLOOR = 1.5
_POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"


def rows(folder: Path, samples: int, tell: Callable[[str], None]) -> list[Row]:
    """ADD and DEL compared with the fastest reference plugin."""
    with policed_lab("b-admit", 1) as lab, ptp(folder, handmade.MTU) as other:
        return latency(lab.node("n1"), other, samples, MEDIAN_FLOOR, tell)


def idle_rows() -> list[Row]:
    """CPU time and memory of the services of one of two nodes with idle pods."""
    with policed_lab("b-admit", 2) as lab:
        node, other = lab.nodes()
        add_idle_pods(lab)
        (idle,) = processes.idle(node, (*SERVICES, NPC))
        # Otherwise shared memory pages would count only half.
        other.kill()
        other.kill("npc")
        *_, memory = processes.memory(node, (*SERVICES, NPC))
    return [replace(row, measure=f"{row.measure}, with npc") for row in (idle, memory)]


def add_idle_pods(lab: Lab) -> None:
    """Adds IDLE_PODS pods to each node, with their objects."""
    for node in lab.nodes():
        names = [f"idle-{node.name}-{number}" for number in range(processes.IDLE_PODS)]
        write(node, "POST", [pod(name, node.name, "", 0) for name in names])
        for name in names:
            node.add_pod(name, f"uid-{name}")


@contextlib.contextmanager
def policed_lab(name: str, nodes: int) -> Iterator[Lab]:
    """A lab where npc runs on each node. Policies select all pods."""
    spec = LabSpec(name=name, nodes=nodes, host="kubernetes", environment={"EXPECT_NPC": "true"})
    with Lab.create(spec) as lab:
        for node in lab.nodes():
            node.launch("npc")
        lab.start()
        lab.node("n1").wait_ready()
        _put_policies(lab.node("n1"))
        yield lab


def latency(
    node: Node,
    reference: Plugin,
    samples: int,
    add_floor: float,
    tell: Callable[[str], None],
) -> list[Row]:
    """`attach.latency` with pods that the API server knows. The floor is for the median."""
    names = [f"bench{number}" for number in range(attach.WARM_UP + samples)]
    write(node, "POST", [pod(name, node.name, "", 0) for name in names])
    network = load_network(node.layout.conf_dir)
    assert network
    config = json.loads(network.plugin_input(0, None))
    executable = f"{BIN_DIR}/weave-net"
    with started("weave-net", executable, config, BIN_DIR, node.enter()) as ours:
        found = attach.latency(replace(ours, names_pods=True), reference, samples, tell)
    floors = (add_floor, None, None, None)
    return [
        replace(row, measure=f"{row.measure}, with npc", floor=floor)
        for row, floor in zip(found, floors, strict=True)
    ]


def _put_policies(node: Node) -> None:
    """One that isolates each pod, and one that lets all pods of the namespace in."""
    everyone: dict[str, object] = {"podSelector": {}}
    specs = {
        "isolated": {**everyone, "policyTypes": ["Ingress", "Egress"]},
        "open": {**everyone, "ingress": [{"from": [everyone]}]},
    }
    items = [
        {"metadata": {"namespace": "default", "name": name}, "spec": spec}
        for name, spec in specs.items()
    ]
    write(node, "POST", items, folder=_POLICIES)
