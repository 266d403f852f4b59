"""The working tree beside the last release, both with npc, a policy and the default values."""

from __future__ import annotations

import contextlib
import statistics
import time
from collections.abc import Callable, Iterator
from dataclasses import replace

from bench import flannel, handmade, processes, settings
from bench.figures import Row, within_tolerance
from bench.throughput import BURST, Way
from tests.lab.kubernetes import FROM_WEB, Cluster, passes
from tests.upgrade import releases
from tests.upgrade.mixed_lab import MixedLab, Scenario
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node
from weave_lab.services import NPC, SERVICES


def rows(rounds: int, tell: Callable[[str], None]) -> list[Row]:
    """Rates between two nodes, and the cost of an idle node. Both labs run at the same time."""
    # The helpers of the upgrade tests have no annotations, here and in `_running`.
    former = releases.built(releases.chosen())  # type: ignore[no-untyped-call]
    tree = releases.WORKING_TREE.tree
    python = releases.make_interpreter(tree, tree / "build/bench-python")  # type: ignore[no-untyped-call]
    with (
        _running("bench-now", replace(releases.WORKING_TREE, python=python)) as (ours, now),
        _running("bench-then", former) as (theirs, then),
    ):
        rates = flannel.compare("with default values", ours, theirs, rounds, tell)
        tell("idle")
        costs = _idle(now, then)
    return [
        *(within_tolerance(row, is_rate=True) for row in rates),
        *(within_tolerance(row, is_rate=False) for row in costs),
    ]


def _idle(*nodes: Node) -> list[Row]:
    pids = [[processes.pid_of(node, service) for service in (*SERVICES, NPC)] for node in nodes]
    before = [sum(map(processes.processor_s, each)) for each in pids]
    began, samples = time.monotonic(), []
    # Some work comes once a minute, and a service returns free pages only twice in that time.
    for _ in range(12):
        time.sleep(5)
        samples.append([sum(map(processes.pss_mb, each)) for each in pids])
    seconds = time.monotonic() - began
    after = [sum(map(processes.processor_s, each)) for each in pids]
    used = [(end - start) / seconds * 100 for start, end in zip(before, after, strict=True)]
    sizes = [statistics.median(each) for each in zip(*samples, strict=True)]
    return [
        Row(measure, f"{ours:.2f} {unit}", f"{theirs:.2f} {unit}", ours / theirs)
        for measure, (ours, theirs), unit in (("idle CPU", used, "%"), ("PSS", sizes, "MiB"))
    ]


@contextlib.contextmanager
def _running(name: str, release: releases.Release) -> Iterator[tuple[Way, Node]]:
    variables = {"EXPECT_NPC": "true", **settings.CHART, **settings.SETTINGS["default values"]}
    with Lab.create(LabSpec(name=name, nodes=2, host="kubernetes", environment=variables)) as lab:
        cluster = Cluster(lab)
        cluster.request("POST", "/api/v1/namespaces", {"metadata": {"name": "default"}})
        cluster.put_policy("only-web", FROM_WEB)
        MixedLab(lab, Scenario("vxlan", "file")).run(release, lab.nodes())  # type: ignore[no-untyped-call]
        client, server = cluster.add_pod("n1", "web", "web"), cluster.add_pod("n2", "db", "db")
        handmade.make_bare(lab.layout.wire_netns)
        wait_until(lambda: passes(client, server))
        ends = server.enter(), client.enter(), server.address
        yield Way(release.name, *ends, burst=BURST // settings.SHORTER), lab.node("n2")
