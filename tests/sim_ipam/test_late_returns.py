"""A removed peer returns slowly. Meanwhile a copy of its disk begins the same life, and that life
is removed, too. The model found this history."""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import comes_to_rest, dead, grants_of, removed, sixteen, twins
from tests.sim_ipam.coordination_client import CoordinationClient
from tests.sim_ipam.network import Links
from tests.sim_ipam.test_holdings import grants_need_no_record
from tests.sim_ipam.world import COPY, World, address_of, peer_name
from weave_ipam.core.inputs.coordination import CoordinationInputs
from weave_model.ring import Epoch

pytestmark = pytest.mark.sim

DONOR, CLAIMANT, VICTIM = 1, 2, 3
# An address in the share of the donor.
ADDRESS = "10.0.0.2"

Answer = tuple[CoordinationClient, Epoch, Epoch]


def grant_waits_for_the_original() -> tuple[World, Answer]:
    """The original holds a grant to its next life. Also returns the answer to its registration,
    which has not arrived yet."""
    world = sixteen(DONOR, CLAIMANT, VICTIM, links=Links(delay_s=0.2))
    disk = world.peers[VICTIM].disk()
    answers: list[Answer] = []
    world.partition([DONOR, VICTIM + COPY], [CLAIMANT], [VICTIM])
    world.run(3.0)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(CoordinationClient, "_registered", lambda *answer: answers.append(answer))
        world.reclaim(DONOR, VICTIM)
        world.run(1.0)

    copy = world.copy(VICTIM, disk)
    world.allocate(copy, "copy", address=ADDRESS)
    assert world.settle(lambda: f"{ADDRESS}/32" in grants_of(world, DONOR, VICTIM))
    world.discard(copy)
    world.partition([DONOR, VICTIM], [CLAIMANT])
    world.run(10.0)
    return world, answers[-1]


def return_after_second_removal(world: World, answer: Answer) -> None:
    dead(world, DONOR)
    for victim in (VICTIM, DONOR):
        world.reclaim(CLAIMANT, victim)
    world.run(5.0)
    removed(world, CLAIMANT, VICTIM)
    assert world.coordination.fences[peer_name(VICTIM)].epoch == 2
    first = world.allocate(CLAIMANT, "claimant", address=ADDRESS)
    world.run(2.0)
    assert address_of(first) == ADDRESS

    CoordinationClient._registered(*answer)
    world.allocate(VICTIM, "original", address=ADDRESS)
    world.run(10.0)


def test_peer_does_not_return_into_a_life_that_is_over() -> None:
    world, answer = grant_waits_for_the_original()

    return_after_second_removal(world, answer)

    assert twins(world) == set()
    comes_to_rest(world, CLAIMANT, VICTIM)


def test_without_the_watch_of_its_fence_the_peer_accepts_the_old_grant(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """This is the control. The check after a record would stop that grant, too."""
    grants_need_no_record(monkeypatch)
    world, answer = grant_waits_for_the_original()
    monkeypatch.setattr(CoordinationInputs, "own_fence_seen", lambda *_: None)

    return_after_second_removal(world, answer)

    assert len(twins(world)) == 1
