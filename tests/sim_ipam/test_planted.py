"""The simulation finds what it is there to find: each defect planted in the core breaks a seed."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import pytest

from tests.sim_ipam.chaos import SET_CLOCKS, SILENT, Chaos
from tests.sim_ipam.clusters import cluster, dead, twins
from tests.sim_ipam.network import Links
from tests.sim_ipam.peer import Speed
from tests.sim_ipam.test_election import trial
from tests.sim_ipam.test_holdings import (
    claims_are_not_recorded,
    documents_are_complete,
    donors_are_not_checked,
    grants_need_no_record,
)
from tests.sim_ipam.world import World
from weave_ipam.core.leaving import Leaving
from weave_ipam.core.pool.space import Space
from weave_ipam.core.requests.allocations import Allocations
from weave_ipam.core.requests.queue import RequestQueue
from weave_ipam.core.ring.own_life import OwnLife
from weave_ipam.core.ring.paxos import Election
from weave_ipam.core.steps.recovery import Recovery
from weave_ipam.core.takeover.claimant import Claimant
from weave_ipam.core.takeover.round import Round
from weave_ipam.core.values.effects import Persist
from weave_model.prefix import Prefix, coalesce

pytestmark = pytest.mark.sim

Plant = Callable[[pytest.MonkeyPatch], None]
MORE_SEEDS = 200
OPERATIONS = 300


def donor_keeps(patch: pytest.MonkeyPatch) -> None:
    """A donor grants a block and still allocates from it."""
    set_held = Space.set_held
    ever: dict[Space, list[Prefix]] = {}

    def kept(self: Space, prefixes: Iterable[Prefix]) -> None:
        ever[self] = coalesce([*ever.get(self, []), *prefixes])
        set_held(self, ever[self])

    patch.setattr(Space, "set_held", kept)


def nothing_is_adopted(patch: pytest.MonkeyPatch) -> None:
    """After a loss of state, ipam does not ask the kernel for addresses in use."""
    patch.setattr(Allocations, "adopt", lambda self, in_use, now: None)


def claims_wait_for_no_peer(patch: pytest.MonkeyPatch) -> None:
    """A claimant takes space at once, without acknowledgements."""
    patch.setattr(Claimant, "_awaited", lambda self, current, registered: {})


def rivals_both_claim(patch: pytest.MonkeyPatch) -> None:
    """Two peers claim the same space, and both take it."""
    patch.setattr(Round, "rival", lambda self, prefixes, wins: [])


def removed_peers_keep_their_space(patch: pytest.MonkeyPatch) -> None:
    """A removed peer ignores its fence."""
    patch.setattr(OwnLife, "_is_over", property(lambda self: False))


def no_quarantine(patch: pytest.MonkeyPatch) -> None:
    """A released address has no quarantine."""
    release = Space.release
    patch.setattr(Space, "release", lambda self, at, _, *former: release(self, at, 0.0, *former))


def allocation_is_not_durable(patch: pytest.MonkeyPatch) -> None:
    """ipam answers without a record on the disk."""
    record = Allocations.record

    def forgetful(self: Allocations, *args: object, **options: object) -> object:
        allocation = record(self, *args, **options)  # type: ignore[arg-type]
        self._effects[:] = [e for e in self._effects if not isinstance(e, Persist)]
        return allocation

    patch.setattr(Allocations, "record", forgetful)


def containers_keep_lost_addresses(patch: pytest.MonkeyPatch) -> None:
    """A container that starts again gets its old address, although another peer owns it now."""
    patch.setattr(RequestQueue, "_check_kept", lambda self, addresses, waiting: None)


def lost_state_ends_no_life(patch: pytest.MonkeyPatch) -> None:
    """A peer without files trusts its share of the first ring, or an old document."""
    patch.setattr(Recovery, "_notice_loss", lambda self: None)


def any_voter_is_a_quorum(patch: pytest.MonkeyPatch) -> None:
    """Each part of a divided mesh creates a ring of its own."""
    patch.setattr(Election, "quorum", property(lambda self: 1))


def leave_never_ends(patch: pytest.MonkeyPatch) -> None:
    """A peer that leaves grants its blocks, but never answers."""
    patch.setattr(Leaving, "_end", lambda self: False)
    patch.setattr(Leaving, "waits_for", lambda self, request: "its end")


def chaos(seed: int) -> None:
    Chaos(seed, OPERATIONS).run()


def removals_at_once(seed: int) -> None:
    """Two peers in a divided mesh remove the same dead ones, and use all space that they get."""
    world = World(
        "10.0.0.0/28", seed=seed, links=Links(delay_s=0.2), speed=Speed(coordination_s=0.1)
    )
    cluster("10.0.0.0/28", 1, 2, 3, 4, world=world)
    world.run(3.0)
    world.partition([1])
    dead(world, 3, 4)
    for number, victims in ((1, (3, 4)), (2, (4, 3))):
        for victim in victims:
            world.reclaim(number, victim)
    world.run(3.0)
    world.heal()
    for pod in range(16):
        world.allocate(1 + pod % 2, f"p{pod}")
    world.run(20.0)
    assert twins(world) == set()


def test_rival_claims_give_no_address_twice_without_a_planted_defect() -> None:
    for seed in range(1, 21):
        removals_at_once(seed)


def election_of_three(seed: int) -> None:
    trial(3, seed)


@pytest.mark.parametrize(
    ("plant", "find", "seed"),
    [
        (donor_keeps, chaos, SET_CLOCKS),
        (nothing_is_adopted, chaos, SET_CLOCKS),
        (claims_wait_for_no_peer, chaos, SET_CLOCKS),
        (rivals_both_claim, removals_at_once, 1),
        (removed_peers_keep_their_space, chaos, SET_CLOCKS),
        (no_quarantine, chaos, SET_CLOCKS),
        (allocation_is_not_durable, chaos, SET_CLOCKS),
        (containers_keep_lost_addresses, chaos, SET_CLOCKS),
        (lost_state_ends_no_life, chaos, SILENT + 50),
        (leave_never_ends, chaos, SET_CLOCKS),
        (documents_are_complete, chaos, SILENT),
        (grants_need_no_record, chaos, SILENT),
        (donors_are_not_checked, chaos, SILENT),
        (claims_are_not_recorded, chaos, SILENT),
        (any_voter_is_a_quorum, election_of_three, 1),
    ],
)
@pytest.mark.nightly
def test_a_planted_defect_breaks_a_seed(
    plant: Plant, find: Callable[[int], None], seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One of the next seeds breaks an invariant. A crash of the defective core does not count."""
    plant(monkeypatch)
    for number in range(seed, seed + MORE_SEEDS):
        try:
            find(number)
        except AssertionError:
            return
        except KeyError:
            continue
    raise AssertionError(f"{plant.__doc__} No seed from {seed} to {number} breaks.")
