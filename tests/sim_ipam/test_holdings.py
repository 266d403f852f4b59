"""The recorded holdings of a silent peer answer a claim for it. Each history gives no address
twice, and does so without one rule."""

from dataclasses import replace

import pytest

from tests.sim_ipam.clusters import (
    cluster,
    comes_to_rest,
    dead,
    fill,
    grants_of,
    sixteen,
    twins,
    why,
)
from tests.sim_ipam.coordination_client import CoordinationClient
from tests.sim_ipam.test_lost_state import troubles
from tests.sim_ipam.world import address_of, peer_name
from weave_ipam.core.ring.own_document import OwnDocument
from weave_ipam.core.ring.ring import Ring
from weave_ipam.core.takeover.claimant import Claimant
from weave_ipam.core.takeover.recorder import MAX_PREFIXES, Recorder
from weave_ipam.core.values.documents import Registration
from weave_ipam.core.values.options import FamilyOptions, Observer
from weave_ipam.core.values.results import Reclaimed
from weave_model.prefix import Family, Prefix, subtract
from weave_model.ring import Block

pytestmark = pytest.mark.sim

CLAIMANT, DONOR, SILENT = 1, 2, 3
# An address in the share of the donor.
ADDRESS = "10.0.0.10"


def donors_seem_reachable(patch):
    """A peer that is not bound has not noticed that its donor is gone."""
    patch.setattr(OwnDocument, "_of_reachable", lambda self, documents, standing: None)


def grants_need_no_record(patch):
    """A peer lists a grant that it has not recorded."""
    donors_seem_reachable(patch)
    bind = Ring.bind
    patch.setattr(Ring, "bind", lambda self, receipt, is_bound: bind(self, receipt, is_bound=False))
    patch.setattr(Recorder, "_is_trusted", lambda self, offer: False)


def documents_are_complete(patch):
    """A claimant trusts the document of a silent peer, whatever its stamp."""
    held_by = Claimant._held_by

    def trusting(self, registration, current):
        held = held_by(self, registration, current)
        return held and registration.holdings.used

    patch.setattr(Claimant, "_held_by", trusting)


def donors_are_not_checked(patch):
    """A peer lists the grant of a donor that was removed before the record."""
    recorded = Recorder.recorded

    def unchecked(self, registered, fences, now, *, is_local):
        donors = {o.donor: Registration(o.donor, o.epoch) for o in self._running.offers}
        recorded(self, {**registered, **donors}, (), now, is_local=is_local)

    patch.setattr(Recorder, "recorded", unchecked)
    patch.setattr(Recorder, "_is_trusted", lambda self, offer: True)


def claims_are_not_recorded(patch):
    """The holdings of a claimant leave out its claim."""
    record = CoordinationClient._record

    def without_claim(self, effect):
        own = effect.registration
        if not effect.donors:
            own = own._replace(holdings=own.holdings._replace(blocks=()))
        record(self, replace(effect, registration=own))

    patch.setattr(CoordinationClient, "_record", without_claim)


def used_addresses_are_not_recorded(patch):
    """The holdings leave out the addresses that pods use outside the blocks."""
    patch.setattr(Recorder, "_used", lambda self: ())


def bound_is_not_stored(patch):
    """A restarted peer without holdings in Coordination lists grants at once."""
    donors_seem_reachable(patch)
    patch.setattr(Recorder, "start", lambda self, is_bound: None)


def unseen_grant():
    """Only the silent peer knows of the last grant of the removed donor."""
    world = sixteen(CLAIMANT, DONOR, SILENT)
    world.partition([CLAIMANT])
    world.run(2.0)
    call = world.allocate(SILENT, "silent", address=ADDRESS)
    world.run(2.0)
    assert address_of(call) == ADDRESS
    dead(world, DONOR)
    world.reclaim(CLAIMANT, DONOR)
    fill(world, CLAIMANT, 16)
    return world


def granted_while_cut_off(world=None):
    world = world or sixteen(CLAIMANT, DONOR, SILENT)
    world.partition([CLAIMANT])
    world.coordination.cut(peer_name(SILENT))
    world.run(2.0)
    world.allocate(SILENT, "silent", address=ADDRESS)
    world.run(2.0)
    dead(world, DONOR)
    world.reclaim(CLAIMANT, DONOR)
    fill(world, CLAIMANT, 16)
    return world


def late_grant():
    """The silent peer could record the grant only after the takeover."""
    world = granted_while_cut_off()
    world.coordination.join(peer_name(SILENT))
    world.run(5.0)
    return world


def late_grant_after_a_loss():
    """The same, but the peer restarts, and Coordination has lost its holdings."""
    world = granted_while_cut_off()
    world.coordination.strip_holdings()
    world.peers[SILENT].crash()
    world.coordination.join(peer_name(SILENT))
    world.peers[SILENT].start()
    world.allocate(SILENT, "again", address=ADDRESS)
    world.run(5.0)
    return world


def two_claimants():
    """Two peers that do not reach each other claim the same space, one after the other."""
    world = sixteen(CLAIMANT, DONOR, SILENT)
    world.partition([CLAIMANT], [SILENT])
    dead(world, DONOR)
    for number in (CLAIMANT, SILENT):
        world.reclaim(number, DONOR)
        fill(world, number, 16)
    return world


def removed_with_pods():
    """The pods of a removed peer run on. It has not claimed their addresses yet."""
    world = sixteen(CLAIMANT, SILENT)
    fill(world, SILENT, 2)
    world.partition([CLAIMANT], [SILENT])
    world.run(2.0)
    world.peers[SILENT].allocator._takeovers.claimants[Family.IPV4].step = lambda now: False
    world.reclaim(CLAIMANT, SILENT)
    fill(world, CLAIMANT, 16)
    del world.peers[SILENT].allocator._takeovers.claimants[Family.IPV4].step
    return world


HISTORIES = [
    (unseen_grant, documents_are_complete),
    (unseen_grant, grants_need_no_record),
    (late_grant, donors_are_not_checked),
    (late_grant_after_a_loss, bound_is_not_stored),
    (two_claimants, claims_are_not_recorded),
    (removed_with_pods, used_addresses_are_not_recorded),
]


@pytest.mark.parametrize("history", dict(HISTORIES))
def test_takeover_beside_a_silent_peer_gives_no_address_twice(history, monkeypatch):
    donors_seem_reachable(monkeypatch)
    world = history()

    assert not twins(world)
    assert len(world.peers[CLAIMANT].containers) > 7
    world.coordination.join(peer_name(SILENT))
    comes_to_rest(world, CLAIMANT, SILENT)


@pytest.mark.parametrize(("history", "plant"), HISTORIES)
def test_each_rule_is_necessary(history, plant, monkeypatch):
    plant(monkeypatch)

    assert twins(history())


def test_only_the_unseen_grant_waits_and_the_status_names_its_holder():
    world = unseen_grant()

    (trouble,) = world.peers[CLAIMANT].allocator.status().families[0].troubles
    assert trouble.startswith(f"1 IPs without an owner are unused: waiting for {peer_name(SILENT)}")

    world.heal()
    world.run(3.0)
    assert world.owners(CLAIMANT)[f"{ADDRESS}/32"] == SILENT


def test_reachable_peer_whose_ipam_is_down_delays_a_claim_for_ten_seconds():
    world = sixteen(CLAIMANT, DONOR, SILENT)
    world.peers[SILENT].crash()
    dead(world, DONOR)

    call = world.reclaim(CLAIMANT, DONOR)
    world.run(9.0)
    assert "to acknowledge the claim" in why(world, CLAIMANT, call)
    world.run(3.0)

    assert call.outcome == Reclaimed(peer_name(DONOR), 4)


def test_new_node_that_reaches_no_peer_delays_no_claim():
    world = sixteen(CLAIMANT, DONOR)
    world.partition([CLAIMANT, DONOR], [SILENT])
    world.add(SILENT, Observer())
    world.run(5.0)
    dead(world, DONOR)

    call = world.reclaim(CLAIMANT, DONOR)
    world.run(5.0)

    assert call.outcome == Reclaimed(peer_name(DONOR), 8)


def test_claim_waits_for_a_peer_that_was_rolled_back_until_it_records_again():
    world = sixteen(CLAIMANT, DONOR, SILENT)
    dead(world, DONOR, SILENT)
    world.coordination.strip_holdings()
    call = world.reclaim(CLAIMANT, DONOR)
    world.run(60.0)
    assert not call.is_answered

    world.partition([CLAIMANT], [SILENT])
    world.start_node(SILENT)
    world.run(20.0)

    assert call.outcome == Reclaimed(peer_name(DONOR), 4)


def test_holdings_do_not_count_for_a_peer_whose_document_has_no_stamp():
    """0.4.0 leaves the holdings in the keys of large clusters as they are."""
    world = sixteen(CLAIMANT, DONOR, SILENT)
    silent = world.peers[SILENT]
    silent.crash()
    former = replace(silent.state.documents[Family.IPV4], stamp=0)
    world.mesh.publish(silent.replica, "ring", "4", former)
    world.run(1.0)
    dead(world, DONOR, SILENT)

    call = world.reclaim(CLAIMANT, DONOR)
    world.run(60.0)

    assert not call.is_answered


def test_node_without_coordination_uses_its_blocks_and_takes_only_one_grant():
    world = sixteen(1, 2, 3, 4)
    world.coordination.cut(peer_name(1))

    fill(world, 1, 5)

    assert len(world.peers[1].containers) == 3
    assert sum(len(grants_of(world, donor, 1)) for donor in (2, 3, 4)) == 1
    assert "Coordination to record a granted block" in troubles(world, 1)
    assert "Coordination to record" in why(world, 1, world.allocate(1, "late"))
    world.coordination.join(peer_name(1))
    world.run(10.0)
    assert len(world.peers[1].containers) == 6
    assert not troubles(world, 1)


def test_unregistered_donor_costs_few_writes_and_is_named():
    world = sixteen(1, 2)
    world.coordination.cut(peer_name(2))
    world.coordination.returns[peer_name(2)] = 3

    fill(world, 1, 10)
    world.run(100.0)

    assert world.coordination.records[peer_name(1)] <= 5
    assert f"{peer_name(2)}(node-2) to be reachable and registered" in troubles(world, 1)
    world.coordination.join(peer_name(2))
    world.run(30.0)
    assert len(world.peers[1].containers) == 10


def test_host_with_a_local_coordination_lists_grants_of_a_donor_that_it_lacks(monkeypatch):
    def local(self, found, fences):
        own = [each for each in found if each.peer == self._name]
        self._tell(lambda inputs, now: inputs.holdings_recorded(own, [], now, is_local=True))

    monkeypatch.setattr(CoordinationClient, "_recorded", local)
    world = sixteen(1, 2)

    fill(world, 1, 10)

    assert len(world.peers[1].containers) == 10


def test_peer_that_restarts_with_a_claim_still_has_holdings():
    world = sixteen(1, 2, 3, 4)
    dead(world, 4)
    world.reclaim(SILENT, 4)
    world.run(1.0)
    world.peers[SILENT].crash()
    world.peers[SILENT].start()
    world.run(0.0)
    dead(world, SILENT, DONOR)

    call = world.reclaim(CLAIMANT, DONOR)
    world.run(10.0)

    assert call.outcome == Reclaimed(peer_name(DONOR), 4)


def test_widening_beside_a_silent_peer_blocks_only_the_added_space():
    world = sixteen(CLAIMANT, DONOR, SILENT)
    dead(world, DONOR, SILENT)
    claimant, wide = world.peers[CLAIMANT], Prefix.parse("10.0.0.0/26")
    claimant.crash()
    claimant.options = replace(claimant.options, families=(FamilyOptions(wide, wide),))
    claimant.start()
    world.run(10.0)

    world.reclaim(CLAIMANT, DONOR)
    world.run(10.0)

    assert world.owners(CLAIMANT) == {"10.0.0.0/29": 1, "10.0.0.8/30": 1, "10.0.0.12/30": SILENT}


def test_peer_gets_blocks_again_after_a_later_life_was_registered_in_its_name():
    world = sixteen(1, 2)
    fill(world, 1, 2)
    world.coordination.returns[peer_name(1)] = 3
    world.coordination.changed()

    fill(world, 1, 10, "more")

    assert len(world.peers[1].containers) == 12
    comes_to_rest(world, 1, 2)


def test_holdings_of_many_single_addresses_stay_short_and_cover_them():
    world = cluster("10.1.0.0/22", 1, 2)
    wanted = [Prefix.parse(f"10.1.0.{4 * each + 1}/32") for each in range(60)]

    for each in wanted:
        call = world.allocate(2, f"pod-{each.address}", address=str(each))
        assert world.settle(lambda call=call: call.is_answered)

    holdings = world.coordination.holdings_of((peer_name(2), 0))
    assert len(holdings.blocks) <= MAX_PREFIXES
    assert not subtract(wanted, holdings.blocks)


@pytest.mark.parametrize("witness", ["watch", "document"])
def test_holdings_from_an_old_copy_of_coordination_do_not_count(witness):
    world = sixteen(CLAIMANT, DONOR, SILENT)
    backup = world.coordination.copy()
    if witness == "document":
        world.allocate(SILENT, "seen", address="10.0.0.9")
        world.run(2.0)
    world.partition([CLAIMANT])
    world.run(2.0)
    world.allocate(SILENT, "silent", address=ADDRESS)
    world.run(2.0)
    world.peers[SILENT].crash()
    dead(world, DONOR)
    world.coordination.restore(backup)
    if witness == "document":
        world.peers[CLAIMANT].crash()
        world.peers[CLAIMANT].start()
    world.run(5.0)

    world.reclaim(CLAIMANT, DONOR)
    world.run(20.0)
    fill(world, CLAIMANT, 16)

    assert not twins(world)
    assert world.awaits(CLAIMANT, SILENT)


@pytest.mark.parametrize("claimant_notices", [True, False])
def test_peer_that_has_answered_a_claim_does_not_pass_its_claimant(claimant_notices):
    """Seed 303002340: gossip dropped the document with the claim, and so the promise."""
    world = sixteen(CLAIMANT, DONOR, SILENT)
    dead(world, DONOR)
    world.reclaim(CLAIMANT, DONOR)
    world.run(1.0)
    claimant = world.peers[CLAIMANT]
    world.coordination.cut(claimant.name)
    claimant._sees_peers = claimant_notices
    world.partition([CLAIMANT], [SILENT])
    world.run(2.0)
    world.mesh.remove_peer(world.peers[SILENT].replica, claimant.name)
    world.reclaim(SILENT, DONOR)
    fill(world, SILENT, 16)
    if claimant_notices:
        world.peers[SILENT].crash()
        world.coordination.strip_holdings()

    world.coordination.join(claimant.name)
    fill(world, CLAIMANT, 16)

    assert not twins(world)


def test_document_that_loses_a_block_with_pods_is_no_longer_complete():
    """Seed 304000053: the peer could not record the addresses that its pods now used outside."""
    world = sixteen(CLAIMANT, DONOR, SILENT)
    call = world.allocate(SILENT, "silent")
    world.run(1.0)
    world.coordination.cut(peer_name(SILENT))
    donor = world.peers[DONOR]
    donor.crash()
    former = donor.state.documents[Family.IPV4]
    blocks = (*former.blocks, Block(Prefix.parse(address_of(call)), 9))
    world.mesh.publish(donor.replica, "ring", "4", replace(former, blocks=blocks))
    world.run(2.0)
    world.partition([SILENT])
    dead(world, DONOR)

    world.reclaim(CLAIMANT, DONOR)
    fill(world, CLAIMANT, 16)

    assert not twins(world)
    assert len(world.peers[CLAIMANT].containers) == 11


def test_peer_that_has_forgotten_its_record_lists_no_grant_of_an_unreachable_donor():
    """Seed 306002895: both the store of the peer and Coordination had lost that it was bound."""
    world = sixteen(CLAIMANT, DONOR)
    world.add(SILENT, Observer())
    world.run(5.0)
    granted_while_cut_off(world)

    silent = world.peers[SILENT]
    silent.crash()
    silent.lose_state()
    world.coordination.strip_holdings()
    world.coordination.join(silent.name)
    silent.start()
    world.allocate(SILENT, "again", address=ADDRESS)
    world.run(10.0)

    assert not twins(world)
