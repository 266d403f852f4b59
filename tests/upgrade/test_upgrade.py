"""A running cluster changes from the commit UPGRADE_FROM to the working tree, and back."""

import math
import os
import re
import time
from dataclasses import dataclass
from pathlib import Path

import pytest

from scripts.former_releases import ReleaseError
from tests.debian_kernel.underlay import count, kinds
from tests.lab.encryption.encrypted_lab import wire
from tests.upgrade import releases
from tests.upgrade.datagrams import Flow, Kind, Traffic
from tests.upgrade.mixed_lab import PATIENCE_S, Scenario, mixed_lab
from tests.upgrade.releases import WORKING_TREE, Release
from tests.waiting import wait_until
from weave.router.v1 import router_pb2
from weave_lab.command import check

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]

try:
    COMMIT = releases.chosen()
except ReleaseError as error:
    raise pytest.Collector.CollectError(str(error)) from None

SCENARIOS = [
    pytest.param(Scenario("tcp", "sqlite"), marks=pytest.mark.nightly),
    Scenario("sleeve", "redis"),
    Scenario("vxlan", "sqlite", flow_cache=True),
    pytest.param(
        Scenario("vxlan", "redis", kubernetes=False, policies=False), marks=pytest.mark.nightly
    ),
]

_COMPLAINT = re.compile(
    r"unreadable|cannot (be )?read|malformed|lost its state|ignored an? (invalid|damaged|message)"
    # The last release has today's format, so a migration would have misjudged a record.
    r"|migrated \d+ records"
)


@dataclass(frozen=True)
class Step:
    release: Release
    nodes: tuple[str, ...]

    def __str__(self):
        return f"{', '.join(self.nodes) or 'after a change'} to {self.release.name}"


@pytest.fixture(scope="module")
def former():
    return releases.built(COMMIT)


def test_former_interpreter_finds_only_former_code(former):
    sources = [*WORKING_TREE.tree.glob("*/src/*/"), *WORKING_TREE.tree.glob("*/*/src/*/")]
    packages = [path.name for path in sources if (path / "__init__.py").exists()]
    program = (
        "import importlib.util, sys\n"
        "for spec in filter(None, map(importlib.util.find_spec, sys.argv[1:])): print(spec.origin)"
    )

    found = list(map(Path, check([former.python, "-I", "-c", program, *packages]).splitlines()))

    assert {"weave", "weave_router", "weave_runtime"} <= {path.parent.name for path in found}
    assert [path for path in found if not path.is_relative_to(former.tree)] == []


@pytest.mark.own_lab
@pytest.mark.parametrize("scenario", SCENARIOS, ids=str)
def test_cluster_changes_to_the_working_tree_and_back(former, scenario):
    steps = [
        Step(release, (name,)) for release in (WORKING_TREE, former) for name in ("n1", "n2", "n3")
    ]
    with mixed_lab(f"up-{os.getpid()}-{scenario}", scenario) as cluster:
        set_up(cluster, former)
        with Traffic(list(flows(cluster))) as traffic:
            for number, step in enumerate(steps, 1):
                nodes = [cluster.lab.node(name) for name in step.nodes]
                before = [cluster.state(node, former) for node in nodes]
                traffic.begin(step)
                print(time.strftime("%X"), step)

                cluster.run(step.release, nodes)

                wait_for_paths(cluster)
                for node, state in zip(nodes, before, strict=True):
                    check_state(step, state, cluster.state(node, former))
                    check_pods(node)
                if scenario.flow_cache:
                    wait_for_flow_cache(cluster, *nodes)
                # No loss is tolerated from here on.
                traffic.begin(Step(step.release, ()))
                replace_pods(cluster, number)
                assert list(filter(_COMPLAINT.search, cluster.logs())) == [], str(step)
            traffic.finish()
        check_traffic(cluster, traffic.flows)


def set_up(cluster, former):
    cluster.run(former, cluster.nodes)
    wait_for_paths(cluster)
    for node in cluster.nodes:
        for app in ("web", "db"):
            assert len(cluster.add_pod(node, f"{app}-{node.name}", app).addresses) == 2
        cluster.add_pod(node, f"new0-{node.name}", "web")
    hidden = cluster.lab.node("n2")
    check([*hidden.enter(), former.python, "-I", "-m", "weave_cli", "hide"])
    assert not cluster.state(hidden, former)["exposed"]


def neighbours(cluster):
    return zip(cluster.nodes, [*cluster.nodes[1:], cluster.nodes[0]], strict=True)


def flows(cluster):
    """On each node and between each two nodes, in both families."""
    for node, other in neighbours(cluster):
        web, db = node.pod(f"web-{node.name}"), node.pod(f"db-{node.name}")
        far = other.pod(f"db-{other.name}")
        ends = [(Kind.ANSWERED, web, db), (Kind.ANSWERED, web, far), (Kind.ALLOWED, web, far)]
        if cluster.scenario.policies:
            ends.append((Kind.DENIED, db, far))
        for kind, source, target in ends:
            yield from (Flow(kind, source, target, address) for address in target.addresses)


def wait_for_paths(cluster):
    """Each node reaches the others in the way that the scenario names."""
    scenario = cluster.scenario
    wanted = (router_pb2.PATH_STATE_ESTABLISHED, scenario.encrypts, scenario.path == "tcp")

    def paths():
        return [path for node in cluster.nodes for path in cluster.status(node).paths]

    def holds():
        found = [(p.state, p.encrypted, p.kind == router_pb2.PATH_KIND_TCP) for p in paths()]
        return found == [wanted] * 6

    wait_until(holds, PATIENCE_S, state=paths)


def wait_for_flow_cache(cluster, node):
    def counters():
        return cluster.status(node).fast_path

    before = counters().sent
    wait_until(lambda: counters().sent > before, PATIENCE_S, state=counters)


def check_state(step, before, after):
    keys = sorted(before.keys() | after.keys())
    changes = [
        f"{key} was {before.get(key)}, and is {after.get(key)}"
        for key in keys
        if before.get(key) != after.get(key)
    ]
    assert not changes, "\n".join([f"{step}:", *changes])


def check_pods(node):
    """CHECK compares each sandbox with the result of its ADD."""
    for pod in node.pods():
        record = pod.record
        node.runtime().check(record.network, record.sandbox, record.result)


def replace_pods(cluster, number):
    """Each node deletes a pod from before this step. A new one reaches the next node."""
    for node, other in neighbours(cluster):
        node.wait_ready(PATIENCE_S)
        old = node.pod(f"new{number - 1}-{node.name}").record
        node.runtime().delete(old.network, old.sandbox, old.result)
        assert "eth0" not in check([*node.pod(old.sandbox.pod).enter(), "ip", "link"])
        node.delete_pod(old.sandbox.pod)
        pod = cluster.add_pod(node, f"new{number}-{node.name}", "web")
        for address in other.pod(f"db-{other.name}").addresses:
            # The policy of the other node must learn of the pod first.
            check([*pod.enter(), "ping", "-n", "-c1", "-i0.1", "-w50", address])
    addresses = [each for node in cluster.nodes for pod in node.pods() for each in pod.addresses]
    assert len(set(addresses)) == len(addresses)


def tolerated_loss(scenario, step, flow):
    """Zero, except for known limits. A flow without a bound must still come back in each step."""
    if len(flow.nodes) == 1 or flow.nodes.isdisjoint(step.nodes):
        return 0
    if scenario.path == "tcp":
        # A TCP path ends with the gossip process of either node (docs/adr/0020).
        return math.inf
    return 0


def check_traffic(cluster, flows):
    assert [flow.name for flow in flows if flow.kind is Kind.DENIED and flow.arrived] == []
    losses = []
    for flow in (flow for flow in flows if flow.kind is not Kind.DENIED):
        for step, lost in flow.lost().items():
            text = f"{step}: {flow.name} lost {lost} of {flow.sent.count(step)}"
            print(text)
            if lost > tolerated_loss(cluster.scenario, step, flow):
                losses.append(text)
    assert losses == []
    if cluster.scenario.encrypts:
        assert count(wire(cluster.lab), "clear") == 0, kinds(wire(cluster.lab))
