"""What `weave web` keeps: events, states of the last hour, connections by minute."""

from __future__ import annotations

import asyncio
import datetime as dt
import json
import random
from dataclasses import replace

from weave_cli.web.events import events
from weave_cli.web.history import History
from weave_cli.web.live import Live
from weave_cli.web.model import Cluster
from weave_cli.web.recorder import Recorder
from weave_cli.web.testing.simulated import SimulatedCluster
from weave_cli.web.traffic import MAX_KINDS, Minute, Traffic
from weave_client import End, Flow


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


async def test_fault_and_its_end_are_events() -> None:
    simulated = SimulatedCluster(3)
    healthy = await simulated.cluster()
    simulated.isolate(2)
    faulty = await simulated.cluster()

    begun = [(event.kind, event.part, event.text) for event in events(healthy, faulty, 1)]
    ended = [(event.kind, event.part, event.text) for event in events(faulty, healthy, 2)]

    assert begun[0] == ("fault", "n3", "the node is unreachable")
    assert ended[0] == ("repair", "n3", "the node is reachable again")


async def test_faults_of_a_node_are_not_solved_when_it_becomes_unreachable() -> None:
    simulated = SimulatedCluster(4)
    simulated.cut(0, 2)
    before = await simulated.cluster()
    simulated.isolate(2)
    after = await simulated.cluster()

    found = [(event.kind, event.part, event.text) for event in events(before, after, 1)]

    assert found == [("fault", "n3", "the node is unreachable")]


async def test_way_through_a_relay_and_back_are_events() -> None:
    simulated = SimulatedCluster(3)
    healthy = await simulated.cluster()
    simulated.cut(0, 2)
    relayed = await simulated.cluster()

    begun = [event.text for event in events(healthy, relayed, 1) if event.kind == "change"]
    ended = [event.text for event in events(relayed, healthy, 2) if event.kind == "change"]

    assert begun == ["packets of pods on n1 now go through n2"]
    assert ended == ["packets of pods on n1 take the direct path again"]


async def test_path_that_fails_is_not_a_change_of_its_way() -> None:
    simulated = SimulatedCluster(3)
    healthy = await simulated.cluster()
    paths = tuple(replace(path, kind="none", state="failed") for path in healthy.paths)

    assert list(events(healthy, replace(healthy, paths=paths), 1)) == []


async def test_only_nodes_that_come_later_are_events() -> None:
    cluster = await SimulatedCluster(3).cluster()
    smaller = replace(cluster, nodes=cluster.nodes[:2])

    assert list(events(Cluster(), cluster, 1)) == []
    assert [event.text for event in events(smaller, cluster, 1)] == ["the node joined the mesh"]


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

    assert first == {"revision": 1, "nodes": [1], "paths": []}
    assert json.loads(await live.newer(1)) == {"revision": 2, "paths": [2]}
    assert json.loads(await live.newer(2, wait_s=0)) == {"revision": 2}


async def test_waiting_browser_gets_a_change_at_once() -> None:
    live = Live()
    waiting = asyncio.create_task(live.newer(0, wait_s=3600))
    await asyncio.sleep(0)

    live.update({"nodes": b"[]"})

    assert json.loads(await waiting) == {"revision": 1, "nodes": []}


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
