"""The exploration must tell apart all states of a core that differ in more than times."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.explore_ipam.cluster import Budget, Cluster
from tests.explore_ipam.key import key_of
from tests.explore_ipam.service import Records, Service
from weave_ipam.core.allocator import Allocator
from weave_ipam.core.documents import Fence
from weave_ipam.core.records import State
from weave_ipam.core.takeover.round import Round
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_model.ring import Claim, Epoch

pytestmark = pytest.mark.nightly

OTHER = PeerName(bytes([2, 0, 0, 0, 0, 2]))
FENCE = Fence(OTHER, Epoch(1), OTHER)


def claiming() -> tuple[Allocator, State]:
    """A core with a claim, and its store."""
    cluster = Cluster(2)
    history, state, *_ = cluster.nodes.all[cluster.first(Budget()).nodes[0]]
    core = Service(history, state, Records()).core
    core._takeovers.claimants[Family.IPV4].round = Round(Claim(1, ()), 0.0, 0, [])
    return core, state


def round_of(core: Allocator) -> Round:
    current = core._takeovers.claimants[Family.IPV4].round
    assert current is not None
    return current


CHANGES: dict[str, Callable[[Allocator], object]] = {
    "wanted life": lambda core: core._takeovers.own_life.renew(),
    "next step of the life": lambda core: core._takeovers.own_life.check(),
    "begun lives": lambda core: core._takeovers._lives.life_seen(OTHER, Epoch(1)),
    "fences": lambda core: core._takeovers._lives.fences.update({OTHER: FENCE}),
    "confirmed fences": lambda core: round_of(core).fenced.add(OTHER),
    "returns": lambda core: round_of(core).returned(1, {}),
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_of_the_state_changes_the_key(change: str) -> None:
    core, state = claiming()
    before = key_of(core, state)

    CHANGES[change](core)

    assert key_of(core, state) != before


def test_a_copy_at_a_later_time_has_the_same_key() -> None:
    core, state = claiming()
    copy, _ = claiming()

    copy._clock.advance(copy._clock.wall + 1.0)

    assert key_of(copy, state) == key_of(core, state)
