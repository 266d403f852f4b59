"""Peers with wrong, shared or moved addresses keep no other peers apart."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.sim.cluster import Cluster
from tests.sim.node import Node
from weave_gossip.core.effects import Dial, Effect
from weave_gossip.core.links.dialler import DIAL_BURST, DIALS_PER_S
from weave_gossip.core.messages import (
    Refusal,
    RefusalCode,
)
from weave_gossip.core.options import MeshOptions
from weave_gossip.core.status import ConnectionState


def test_address_is_dialled_again_long_after_it_led_to_this_peer_itself() -> None:
    """A host on the way can send a connection back to its sender, without the secret."""
    cluster = Cluster(2, seed=1)
    one, other = cluster.nodes
    other.is_dark = True
    one.start()
    one.mesh.judge_hello(one.mesh.own_hello(1), outbound=True, epoch=1, now=one.now)
    one.dial_failed(other.address, Refusal(RefusalCode.SELF, "cannot connect to ourself"))
    cluster.run(60)
    other.disk.targets = ()
    other.start()

    cluster.run_to(cluster.is_converged, within_s=2 * 3600, every_s=60)


def test_refusals_with_addresses_do_not_use_up_the_dials(four: Cluster) -> None:
    victim = four.nodes[0]
    dials: list[Dial] = []

    def note(_: Node, effect: Effect) -> None:
        if isinstance(effect, Dial):
            dials.append(effect)

    victim.on_effect = note
    for number in range(100):
        addresses = tuple(f"10.9.{number}.{host}:6783" for host in range(8))
        refusal = Refusal(RefusalCode.NAME_COLLISION, "names collision", addresses)
        victim.mesh.refused(refusal, victim.now)
        victim.perform()
        four.run(0.01)

    assert len(dials) <= DIAL_BURST + DIALS_PER_S


def test_peer_that_claims_the_addresses_of_others_does_not_keep_them_apart() -> None:
    cluster = Cluster(1, seed=1)
    cluster.start()
    [liar] = cluster.nodes
    one, other = cluster.add(), cluster.add()
    facts = replace(
        liar.mesh._publisher.facts,
        underlay_addresses=tuple(bytes([10, 0, 0, number]) for number in (1, 2, 3)),
    )
    liar.mesh.update_facts(facts, liar.now)
    liar.perform()
    for node in (one, other):
        # They learn of each other from the liar.
        node.disk.targets = (liar.address,)
        node.start()
    cluster.run(30)

    assert one.mesh._links.to(other.name) is not None


def test_peer_without_a_port_is_never_dialled(four: Cluster) -> None:
    one, *_, deaf = four.nodes
    facts = replace(deaf.mesh._publisher.facts, listen_port=0)
    deaf.mesh.update_facts(facts, deaf.now)
    deaf.perform()
    four.run(1)

    assert one.mesh._membership.directory.addresses(deaf.name) == ()
    assert four.is_converged()


@pytest.mark.slow
def test_many_targets_without_discovery_make_a_sparse_mesh() -> None:
    cluster = Cluster(40, seed=1, seeds=40, options=MeshOptions(discovery=False))
    cluster.start()

    cluster.run_to(cluster.is_converged, within_s=60)

    assert all(node.mesh.queries.status().links <= 30 for node in cluster.nodes)


def test_address_leads_to_its_owner_again_after_another_peer_gave_it_up(four: Cluster) -> None:
    owner, claimant, witness, _ = four.nodes
    facts = claimant.mesh._publisher.facts
    both = owner.mesh._publisher.facts.underlay_addresses + facts.underlay_addresses
    for said in (replace(facts, underlay_addresses=both), facts):
        claimant.mesh.update_facts(said, claimant.now)
        claimant.perform()
        four.run(1)

    directory = witness.mesh._membership.directory
    assert directory.at(owner.address) == owner.name
    assert directory.at(claimant.address) == claimant.name


def test_connections_show_an_address_that_is_being_dialled() -> None:
    cluster = Cluster(2, seed=1)
    one, absent = cluster.nodes
    absent.is_dark = True
    one.start()
    cluster.run(0.2)
    first = {each.address: each for each in one.mesh.queries.connections()}[absent.address]
    cluster.run(6)
    failed = {each.address: each for each in one.mesh.queries.connections()}[absent.address]
    one.mesh.connect([absent.address], replace=False, now=one.now)
    one.perform()
    cluster.run(0.2)
    again = {each.address: each for each in one.mesh.queries.connections()}[absent.address]

    states = [each.state for each in (first, failed, again)]
    assert states == [ConnectionState.CONNECTING, ConnectionState.FAILED, ConnectionState.RETRYING]
    assert first.last_error == ""
    assert failed.last_error == again.last_error == "i/o timeout"
