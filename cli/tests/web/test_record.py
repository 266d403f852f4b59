"""What `weave web` keeps: events, states of the last hour, connections by minute."""

from __future__ import annotations

import asyncio
import datetime as dt
import json
import random
from dataclasses import replace

import pytest

from weave_cli.sources.answers import Answers
from weave_cli.web.events import SETTLE_S, Journal
from weave_cli.web.history import History
from weave_cli.web.live import Live
from weave_cli.web.model import Cluster, Limit, Problem
from weave_cli.web.problems import problems
from weave_cli.web.recorder import Recorder
from weave_cli.web.testing.simulated import SimulatedCluster
from weave_cli.web.traffic import MAX_KINDS, Minute, Traffic
from weave_client import End, Flow
from weave_model.version import VERSION


def flow(port: int, state: str = "new", source: str = "shop/web") -> Flow:
    return Flow(
        time=None,
        state=state,
        connections=1,
        direction="egress",
        protocol="TCP",
        source=End(source, "10.32.0.2", 0),
        destination=End("db/main", "10.32.0.3", port),
        service=None,
        reasons=(),
    )


def events(first: Cluster, *later: Cluster) -> list[tuple[str, str, str]]:
    """Each of the later states lasts for a while."""
    journal = Journal()
    journal.events(first, 0)
    states = (state for state in later for _ in range(3))
    found = (e for at, state in enumerate(states, 1) for e in journal.events(state, at * SETTLE_S))
    return [(each.kind, each.part, each.text) for each in found]


def repairs(*states: Cluster) -> list[str]:
    return [text for kind, _, text in events(*states) if kind == "repair"]


async def states(*, cut: tuple[int, int] = (0, 2)) -> tuple[Cluster, Cluster, Cluster]:
    """A healthy cluster, the same with a cut path, and then with n3 cut off."""
    simulated = SimulatedCluster(3)
    healthy = await simulated.cluster()
    simulated.cut(*cut)
    relayed = await simulated.cluster()
    if 0 in cut:
        relayed = replace(relayed, problems=(Problem("router", "path to n3: no answer"),))
    simulated.isolate(2)
    return healthy, relayed, await simulated.cluster()


async def test_fault_and_its_end_are_events() -> None:
    healthy, _, faulty = await states()

    assert [each for each in events(healthy, faulty, healthy) if each[0] != "change"] == [
        ("fault", "n3", "the node is unreachable"),
        ("repair", "n3", "the node is reachable again"),
    ]


@pytest.mark.parametrize("cut", [(0, 2), (1, 2)])
async def test_path_is_solved_only_when_it_works_again(cut: tuple[int, int]) -> None:
    healthy, relayed, isolated = await states(cut=cut)

    assert events(relayed, isolated) == [("fault", "n3", "the node is unreachable")]
    assert f"solved: {relayed.problems[0].text}" in repairs(relayed, isolated, healthy)


@pytest.mark.parametrize("step", [1, -1])
async def test_path_is_not_solved_when_only_its_other_end_reports_it(step: int) -> None:
    healthy, relayed, isolated = await states()
    n1, _, n3 = healthy.nodes
    early = replace(healthy, limits=(Limit(n3.peer, n1.peer, 0),))
    early = replace(early, problems=tuple(problems(Answers(), early, {})))

    assert len(early.problems) == 1
    assert repairs(*(early, relayed)[::step]) == []
    assert repairs(early, isolated) == []
    assert repairs(early, healthy) == [f"solved: {early.problems[0].text}"]


async def test_path_is_not_solved_while_the_router_tries_it_anew() -> None:
    healthy, relayed, _ = await states()
    paths = tuple(replace(path, state="pending") for path in healthy.paths)

    assert repairs(relayed, replace(healthy, paths=paths), relayed) == []


async def test_path_between_others_is_not_solved_when_its_far_end_is_lost() -> None:
    healthy, _, _ = await states()
    n1, n2, n3 = healthy.nodes
    before = replace(healthy, limits=(Limit(n2.peer, n3.peer, 0),), problems=(Problem("n3", "x"),))

    assert repairs(before, replace(healthy, nodes=(n1, replace(n2, is_reachable=False), n3))) == []


async def test_removed_node_is_not_reachable_again() -> None:
    healthy, _, isolated = await states()
    smaller = replace(healthy, nodes=healthy.nodes[:2])

    assert events(isolated, smaller) == [("change", "n3", "the node was removed from the mesh")]


@pytest.mark.parametrize(
    ("part", "silent"), [("ipam", ()), ("ipam", ("ipam",)), ("agent", ("gossip", "ipam"))]
)
async def test_problem_is_not_solved_when_another_hides_it(
    part: str, silent: tuple[str, ...]
) -> None:
    healthy, _, _ = await states()
    before = replace(healthy, problems=(Problem("ipam", "2 pods wait"),))

    assert repairs(before, replace(healthy, problems=(Problem(part, "3"),), silent=silent)) == []


async def test_way_through_a_relay_and_back_are_events() -> None:
    healthy, relayed, _ = await states()

    assert [text for kind, _, text in events(healthy, relayed, healthy) if kind == "change"] == [
        "packets of pods on n1 now go through n2",
        "packets of pods on n1 take the direct path again",
    ]


async def test_path_that_fails_is_not_a_change_of_its_way() -> None:
    healthy, _, _ = await states()
    paths = tuple(replace(path, kind="none", state="failed") for path in healthy.paths)

    assert events(healthy, replace(healthy, paths=paths)) == []


async def test_only_nodes_that_come_later_are_events() -> None:
    cluster, _, _ = await states()
    smaller = replace(cluster, nodes=cluster.nodes[:2])

    assert events(Cluster(), cluster) == []
    assert events(smaller, cluster) == [("change", "n3", "the node joined the mesh")]


def test_history_gives_the_state_that_was_valid_at_a_time() -> None:
    history = History()
    for time_s in (100, 110, 120):
        history.add(time_s, b"state %d" % time_s)

    found = [history.at(time_s) for time_s in (5, 100, 119.9, 120, 999)]

    assert found == [b"state 100", b"state 100", b"state 110", b"state 120", b"state 120"]


def test_history_forgets_the_oldest_states_when_time_or_memory_is_used_up() -> None:
    generator = random.Random(1)
    short, small = History(span_s=60), History(limit=10_000)
    for time_s in range(0, 1000, 10):
        # Random bytes cannot be compressed.
        short.add(time_s, b"state")
        small.add(time_s, generator.randbytes(1000))

    assert short.since_s == 990 - 60
    assert small.since_s == 990 - 8 * 10


async def test_browser_gets_only_newer_parts() -> None:
    live = Live()
    live.update({"nodes": b"[1]", "paths": b"[]"})
    first = json.loads(await live.newer(0))
    live.update({"nodes": b"[1]", "paths": b"[2]"})

    origin = {"run": first["run"], "build": VERSION}
    assert first == origin | {"revision": 1, "nodes": [1], "paths": []}
    assert json.loads(await live.newer(1)) == origin | {"revision": 2, "paths": [2]}
    assert json.loads(await live.newer(2, wait_s=0)) == origin | {"revision": 2}
    assert json.loads(await Live().newer(2))["run"] != first["run"]


async def test_waiting_browser_gets_a_change_at_once() -> None:
    live = Live()
    waiting = asyncio.create_task(live.newer(0, wait_s=3600))
    await asyncio.sleep(0)

    live.update({"nodes": b"[]"})

    assert json.loads(await waiting)["nodes"] == []


def test_connections_are_counted_for_the_asked_minutes() -> None:
    traffic = Traffic()
    for minute in range(5):
        traffic.add([flow(80), flow(80), flow(25, "blocked")], minute * 60 + 30)

    rows = traffic.rows(100, 200)

    found = [(row.kind.destination, row.kind.is_blocked, row.connections) for row in rows]
    assert found == [("db/main:80", False, 6), ("db/main:25", True, 3)]


def test_each_minute_has_its_passed_and_blocked_connections() -> None:
    traffic = Traffic()
    traffic.add([flow(80), flow(80), flow(25, "blocked")], 61)
    traffic.add([flow(80)], 119)
    traffic.add([flow(25, "blocked")], 240)

    assert traffic.minutes() == [Minute(60, 3, 1), Minute(240, 0, 1)]


def test_too_many_kinds_of_connections_are_counted_by_namespace() -> None:
    traffic = Traffic()
    traffic.add([flow(port) for port in range(1, 2 * MAX_KINDS + 1)], 0)

    rows = traffic.rows(0, 1)

    assert len(rows) == MAX_KINDS + 1
    assert (rows[0].kind.source_group, rows[0].kind.destination_group) == ("shop", "db")
    assert (rows[0].kind.source, rows[0].connections) == ("", MAX_KINDS)


async def test_recorder_keeps_a_state_at_each_event() -> None:
    simulated, clock = SimulatedCluster(3), iter(range(100, 200))
    recorder = Recorder(simulated, lambda: next(clock))
    recorder.record(await simulated.cluster())
    simulated.isolate(2)
    recorder.record(await simulated.cluster())

    before, after = (json.loads(recorder.history.at(time_s) or b"") for time_s in (100, 101))

    assert [node["is_reachable"] for node in before["nodes"]] == [True, True, True]
    assert [node["is_reachable"] for node in after["nodes"]] == [True, True, False]
    assert after["events"][0]["text"] == "the node is unreachable"


async def test_page_gets_the_label_and_the_milliseconds_of_a_path() -> None:
    simulated = SimulatedCluster(2)
    cluster = await simulated.cluster()
    changes = {"round_trip": dt.timedelta(microseconds=432), "transport": "wireguard"}
    path = replace(cluster.paths[0], is_encrypted=True, **changes)
    recorder = Recorder(simulated)

    recorder.record(replace(cluster, paths=(path,)))

    assert json.loads(recorder.live.whole())["paths"] == [
        {
            "peer": path.peer,
            "kind": "wireguard",
            "transport": "wireguard",
            "state": "established",
            "via": "",
            "is_nat_relay": False,
            "is_encrypted": True,
            "mtu": 1450,
            "round_trip_ms": 0.4,
            "loss_percent": 0,
            "fault": "",
            "cause": "",
        }
    ]
