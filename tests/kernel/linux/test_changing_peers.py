"""What lets the router follow its peers without a new read of the whole kernel."""

from dataclasses import replace

import pytest

from tests.kernel.rig import OTHER, SELF, SWITCHES, THIRD, inputs
from tests.tiers import all_at_night
from weave_router.core import naming
from weave_router.core.changes.diff import diff, outcome
from weave_router.core.planner.plan import plan
from weave_router.kernel.event_source import Concern
from weave_router.kernel.linux import LinuxKernel

pytestmark = pytest.mark.kernel

WITH_THIRD = inputs(owners=(SELF, SELF, OTHER, THIRD))
WITHOUT_THIRD = replace(inputs(), paths={OTHER: inputs().paths[OTHER]})
MAC, DEVICE = naming.tunnel_mac(THIRD).hex(":"), "vxlan-6784"
COMMANDS = [
    f"bridge fdb del {MAC} dev {DEVICE}",
    f"bridge fdb replace {MAC} dev {DEVICE} dst 10.99.0.77",
    f"ip neigh del 10.99.0.3 dev {DEVICE}",
    f"ip neigh replace 10.99.0.3 dev {DEVICE} lladdr 02:00:00:00:00:77",
]


@pytest.fixture
def events(rig):
    for _ in range(2):
        desired = rig.reconcile(WITHOUT_THIRD)
    links = {link.name: link for link in desired.links}
    sources = rig.do(lambda: rig.kernel.events(links.get, tuple))
    yield sources[0]
    for source in sources:
        source.close()


def test_own_changes_for_a_peer_have_the_predicted_outcome_and_cause_no_read(rig, events):
    known = rig.found()

    for wanted in (WITH_THIRD, WITHOUT_THIRD):
        desired = plan(wanted, known)
        operations = diff(desired, known)
        assert rig.kernel.apply(operations) == []
        known = outcome(desired, known, operations)

        assert known == rig.found()
        assert Concern.STATE not in events.read()


@pytest.mark.parametrize("command", all_at_night(COMMANDS, each_push=COMMANDS[:1]))
def test_foreign_change_right_after_an_own_one_is_reported_and_read(node, rig, events, command):
    rig.reconcile(WITH_THIRD)
    before = rig.found()

    node.run(*command.split())

    assert Concern.STATE in events.read()
    fresh = node.call(LinuxKernel)
    expected, found = node.call(lambda: fresh.found(SWITCHES)), rig.found()
    fresh.close()
    assert (found.fdb, found.neighbours) == (expected.fdb, expected.neighbours)
    assert found != before


def test_unchanged_entries_are_not_decoded_again(rig):
    rig.reconcile(WITH_THIRD)
    before = rig.found()

    found = rig.found()

    for kind in ("neighbours", "fdb"):
        assert set(map(id, getattr(found, kind))) == set(map(id, getattr(before, kind))) != set()
