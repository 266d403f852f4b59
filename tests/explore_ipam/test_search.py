"""The exploration must find planted defects. They need the interpreted core."""

from __future__ import annotations

import math
from collections.abc import Callable

import pytest

from tests.explore_ipam.cluster import Budget, Cluster
from tests.explore_ipam.search import explore
from tests.explore_ipam.service import Records, Service
from tests.sim_ipam.test_planted import claims_wait_for_no_peer, rivals_both_claim

pytestmark = [pytest.mark.sim, pytest.mark.nightly]

REMOVALS = Budget(crashes=1, removals=2)


@pytest.mark.parametrize(
    ("plant", "budget"),
    [
        (claims_wait_for_no_peer, Budget(requests=1, crashes=1, removals=1)),
        (rivals_both_claim, REMOVALS),
    ],
)
def test_planted_defect_gives_an_address_twice(
    plant: Callable[[pytest.MonkeyPatch], None], budget: Budget, monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(monkeypatch)

    found = explore(3, budget, math.inf)

    assert "may be given by peers" in found.fault
    assert len(found.way) == found.depth


def test_search_without_a_defect_visits_all_states() -> None:
    assert explore(3, REMOVALS, math.inf).is_complete


def test_search_that_runs_out_of_time_is_not_complete() -> None:
    assert not explore(3, REMOVALS, 0.0).is_complete


def test_history_of_each_state_builds_that_state_again() -> None:
    cluster = Cluster(2)
    worlds = {cluster.first(Budget(1, 1, 1, 1, 1))}
    for _ in range(3):
        worlds = {after for world in worlds for _, _, after in cluster.steps(world)}

    for number, node in enumerate(list(cluster.nodes.all)):
        assert cluster.nodes._number(Service(node.history, node.state, Records())) == number
