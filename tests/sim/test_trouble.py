"""Meshes with faults: with every seed the peers must agree in the end, and no invariant may break.

`make sim` runs the same with 50 peers and more seeds. Seeds that failed once are in REGRESSIONS.
"""

from __future__ import annotations

import pytest

from tests.sim.trouble import run_trouble

# 9, 11, 13: after its clock jumped back, a peer stopped and never received the later documents.
REGRESSIONS = [9, 11, 13]
# Two peers that both lost their state kept distant peers from accepting the new key of either.
LOST_STATES = 1249


@pytest.mark.sim
def test_disturbed_mesh_agrees_in_the_end(sim_seed: int) -> None:
    run_trouble(sim_seed, peers=12, seconds=25)


@pytest.mark.sim
@pytest.mark.parametrize("seed", REGRESSIONS)
def test_seeds_that_failed_before_pass(seed: int) -> None:
    run_trouble(seed, peers=15, seconds=30)


@pytest.mark.sim
@pytest.mark.nightly
def test_peers_that_lost_their_state_together_are_accepted() -> None:
    run_trouble(LOST_STATES, peers=50, seconds=60)


@pytest.mark.sim
@pytest.mark.parametrize("limit", [2, 3, 5, 0])
def test_disturbed_mesh_agrees_with_any_connection_limit(limit: int) -> None:
    """With limits of 2 and 3, a few peers whose links were all in use between them once
    stayed a separate mesh."""
    run_trouble(7, peers=16, seconds=20, connection_limit=limit)


@pytest.mark.sim
def test_one_seed_runs_the_same_way_twice() -> None:
    """So a failed seed can be examined again."""
    first = run_trouble(3, peers=8, seconds=15).split(", ")[:4]

    assert run_trouble(3, peers=8, seconds=15).split(", ")[:4] == first
