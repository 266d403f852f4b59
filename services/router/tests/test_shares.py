"""What the router does when the table of tracked connections is nearly full."""

from __future__ import annotations

import contextlib
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from services.router.tests.router_world import World
from weave_model.prefix import Prefix
from weave_router.core.rules.census import NO_POD, Holder, Stage
from weave_router.core.rules.connections import Connection
from weave_router.core.settings import Settings
from weave_router.features.limits.core import shares
from weave_router.features.limits.crowding import Crowding
from weave_router.features.limits.report import LimitReport
from weave_router.node.facts import OwnPeer
from weave_router.node.node import Node

A, B = (Holder(bytes((10, 32, 0, number)), has_opened=True) for number in (2, 3))
SERVER = Holder(bytes((10, 32, 0, 4)), has_opened=False)
FORGOTTEN, CLOSED, EXCHANGED, UNANSWERED, RECENT, LIVE = Stage
OUTSIDE, POD, OVERLAY = map(Prefix.parse, ("192.0.2.1", "10.32.0.2", "10.32.0.1"))
CAPACITY, LIMIT = 6400, 0.9


@pytest.mark.parametrize(
    ("census", "removed", "held"),
    [
        ({(A, CLOSED): 5600, (A, LIVE): 100}, {}, []),
        ({(A, CLOSED): 5200, (A, FORGOTTEN): 1000}, {(A, FORGOTTEN): 1000, (A, CLOSED): 720}, []),
        ({(A, CLOSED): 4000, (B, CLOSED): 2000}, {(A, CLOSED): 1520}, []),
        (
            {(A, CLOSED): 100, (A, EXCHANGED): 900, (A, UNANSWERED): 900, (A, RECENT): 4400},
            {(A, CLOSED): 100, (A, EXCHANGED): 900, (A, UNANSWERED): 800},
            [],
        ),
        ({(SERVER, EXCHANGED): 6000, (A, LIVE): 300}, {(SERVER, EXCHANGED): 1820}, []),
        ({(A, LIVE): 5500, (B, LIVE): 200}, {}, []),
        ({(A, LIVE): 5700, (B, LIVE): 200}, {}, [A]),
        ({(A, LIVE): 6000, (B, LIVE): 200}, {}, [A]),
        ({(A, LIVE): 5400, (B, RECENT): 600}, {}, [A]),
        ({(A, RECENT): 6000}, {(A, RECENT): 1520}, []),
        ({(SERVER, LIVE): 5400, (A, LIVE): 900}, {}, []),
        ({(NO_POD, CLOSED): 5400, (A, LIVE): 900}, {}, []),
        ({(NO_POD, LIVE): 3300, (A, LIVE): 2600}, {}, [A]),
    ],
    ids=[
        *("room", "closed", "largest first", "in the order of stages", "clients of a server"),
        *("live below the limit", "live at the limit", "live beyond the limit"),
        *("queries beside a greedy pod", "a flood"),
        *("clients are the cause", "the host is the cause", "a pod is a second cause"),
    ],
)
def test_relief_takes_the_mildest_step_that_is_enough(census, removed, held):
    relief = shares.relief(census, CAPACITY, LIMIT)

    assert dict(relief.removed) == removed
    assert relief.held_back == {each.address for each in held}


def test_relief_holds_back_a_pod_whose_entries_come_faster_than_they_go():
    census = {(A, UNANSWERED): 6000, (B, LIVE): 300}

    assert shares.relief(census, CAPACITY, LIMIT, is_overrun=True).held_back == {A.address}


@given(
    st.dictionaries(
        st.tuples(st.sampled_from([A, B, SERVER, NO_POD]), st.sampled_from(Stage)),
        st.integers(1, CAPACITY // 2),
    )
)
def test_relief_harms_a_pod_only_when_no_closed_entry_of_a_pod_is_left(census):
    relief = shares.relief(census, CAPACITY, LIMIT)

    left = Counter(census) - Counter(relief.removed)
    assert all(count <= census[key] for key, count in relief.removed.items())
    assert all(stage is not LIVE for _, stage in relief.removed)
    if relief.held_back:
        assert not any(left[holder, CLOSED] for holder in (A, B, SERVER))


def connections(source, stage, count):
    far = (Prefix.host(OUTSIDE.family, OUTSIDE.address + number) for number in range(count))
    return {Connection(source, each, each, source): stage for each in far}


async def checked(world, source, stage, **options):
    """The problems of a node after one check of a table that is full of these connections."""
    tracking = world.kernel.tracking
    tracking.stages = connections(source, stage, 100)
    tracking.connections, tracking.capacity = set(tracking.stages), 100
    node = Node(Settings(**options), OwnPeer(None, (), (OVERLAY,)))
    crowding = Crowding(node, world.kernel, LimitReport(node))
    await crowding.check()
    crowding.close()
    return [problem.text for problem in node.problems]


async def test_crowding_holds_back_and_names_a_pod_that_fills_the_table(world: World) -> None:
    (problem,) = await checked(world, POD, LIVE)

    assert list(world.kernel.noted("held_back4")) == [POD.to_bytes()]
    assert len(world.kernel.tracking.connections) == 100
    assert problem.startswith("10.32.0.2 has too many connections")
    assert "WEAVE_CONNTRACK_LIMIT" in problem


@pytest.mark.parametrize(
    ("stage", "later", "held"), [(LIVE, 90, 1), (LIVE, 89, 0), (CLOSED, 90, 0)]
)
async def test_crowding_stops_a_fast_pod_at_the_limit(world, monkeypatch, stage, later, held):
    """At the next routine check the table would be full, and no live connection ends."""
    tracking = world.kernel.tracking
    tracking.stages = connections(POD, stage, 60)
    tracking.connections = set(tracking.stages)
    loads = iter([60, 70, 80])
    monkeypatch.setattr(tracking, "load", lambda: (next(loads, later), 100))
    monkeypatch.setattr("weave_router.features.limits.crowding._CLOSELY_S", 0.001)
    monkeypatch.setattr("weave_router.features.limits.crowding._AHEAD_S", 0.5)
    node = Node(Settings(), OwnPeer(None, (), (OVERLAY,)))

    with contextlib.closing(Crowding(node, world.kernel, LimitReport(node))) as crowding:
        await crowding.check()

    assert len(world.kernel.noted("held_back4")) == held


@pytest.mark.parametrize("source", [OVERLAY, Prefix.parse("198.51.100.1")], ids=str)
async def test_crowding_leaves_nodes_and_other_hosts_alone(world: World, source: Prefix) -> None:
    (problem,) = await checked(world, source, LIVE)

    assert not world.kernel.noted("held_back4")
    assert len(world.kernel.tracking.connections) == 100
    assert "nf_conntrack_max" in problem


async def test_crowding_does_nothing_when_turned_off(world: World) -> None:
    assert await checked(world, POD, CLOSED, conntrack_limit=0) == []
    assert len(world.kernel.tracking.connections) == 100
