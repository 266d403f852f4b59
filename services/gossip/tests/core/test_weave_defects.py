"""Known defects of Weave Net's links and restarts. tests/mesh-defects.md lists them."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.gossip.tests.core.meshes import formed, say
from weave_gossip.core.documents import Document, DocumentId
from weave_gossip.core.messages import Digest, Documents
from weave_gossip.core.status import ConnectionState
from weave_model.peer import PeerName


def test_newest_link_wins_at_once_after_a_cut() -> None:
    """A random choice decided between a half-open and a new connection, so a peer reconnected again
    and again.
    """
    cluster = formed(2)
    one, other = cluster.nodes
    before = [node.mesh.queries.status().terminated_connections for node in cluster.nodes]
    for stream in list(one.streams.values()):
        one.network.conditions.cuts.add((other.number, one.number))
        one.lost(stream, "connection reset by peer")
    one.network.conditions.heal()

    cluster.run(1)
    cluster.run_to(cluster.is_converged, within_s=7)

    lost = [node.mesh.queries.status().terminated_connections for node in cluster.nodes]
    assert [now - then for now, then in zip(lost, before, strict=True)] == [1, 1]


def test_broken_path_is_noticed_within_ten_seconds_on_both_sides() -> None:
    """Writing had no deadline, and reading had one of 60 s."""
    cluster = formed(2)
    cluster.conditions.cuts |= {(0, 1), (1, 0)}

    cluster.run(10)

    assert [node.mesh.queries.status().links for node in cluster.nodes] == [0, 0]


def test_link_is_closed_when_the_neighbour_reads_nothing() -> None:
    """Writing had no deadline. So a peer that sent but did not read stayed a neighbour."""
    cluster = formed(2)
    one, _ = cluster.nodes
    [link] = one.mesh._links

    one.mesh.link_blocked(link.id)
    cluster.run(8)

    assert one.mesh.queries.status().terminated_connections == 1


def test_path_that_fails_in_one_direction_is_noticed() -> None:
    cluster = formed(2)
    cluster.conditions.cuts.add((0, 1))

    cluster.run(10)

    assert [node.mesh.queries.status().reachable_peers for node in cluster.nodes] == [1, 1]


@pytest.mark.parametrize("topic", ["ring", "links", "peers", "removed"])
def test_unreadable_document_never_closes_a_link(topic: str) -> None:
    """An error of any consumer closed the connection and the data path."""
    cluster = formed(3)
    liar, *others = cluster.nodes
    bad = Document(DocumentId(topic, liar.name, ""), 1, 99, b"\xff\xfe nonsense")

    say(liar, Documents((bad,)))
    cluster.run(0.1)
    if topic == "ring":
        for node in others:
            node.mesh.quarantine(bad.id, 1, 99, "no ring", node.now)

    for node in others:
        assert [each.id.topic for each in node.mesh.queries.quarantined()] == [topic]
        assert node.mesh.queries.status().links == 2
    cluster.run_to(cluster.is_converged, within_s=10)


def test_states_with_the_same_version_converge() -> None:
    """Two documents with one version and different contents both stayed."""
    cluster = formed(3)
    absent = PeerName(b"absent")
    one, two, _ = cluster.nodes
    say(one, Documents((Document(DocumentId("ring", absent, "4"), 1, 1, b"a"),)))
    say(two, Documents((Document(DocumentId("ring", absent, "4"), 1, 1, b"b"),)))

    cluster.run(1)
    cluster.run_to(cluster.is_converged, within_s=15)

    assert len({node.mesh.queries.documents("ring")[0].payload for node in cluster.nodes}) == 1


def test_busy_consumer_does_not_cost_a_link() -> None:
    """A blocked consumer also blocked heartbeats. Here only a list of effects waits."""
    cluster = formed(2)
    one, other = cluster.nodes
    one.on_document = lambda node, document: node.stall(2.0)

    other.publish("ring", "4", b"x")
    cluster.run(20)

    assert one.mesh.queries.status().terminated_connections == 0


def test_two_other_machines_with_one_name_are_logged() -> None:
    """Two other hosts with one name replaced each other's records without a message."""
    cluster = formed(4)
    original = cluster.nodes[3]
    clone = cluster.add(name=original.name)
    for node in cluster.nodes:
        node.log = []
    # The two hosts have different neighbours, so no handshake can detect this.
    apart = {(a, b) for a in (0, 1) for b in (4,)} | {(2, 3)}
    cluster.conditions.cuts |= apart | {(b, a) for a, b in apart} | {(3, 4), (4, 3)}

    clone.start()
    cluster.run(60)

    told = [line for node in cluster.nodes for line in node.log or () if "collision" in line]
    assert told
    assert len(told) <= 5 * len(cluster.nodes)


def test_cloned_peer_is_refused_and_does_not_dial_again_and_again() -> None:
    cluster = formed(3)
    clone = cluster.add(name=cluster.nodes[2].name)

    clone.start()
    cluster.run(120)

    failed = [
        each for each in clone.mesh.queries.connections() if each.state is ConnectionState.FAILED
    ]
    assert any("peer names collision" in each.last_error for each in failed)
    assert clone.mesh.queries.status().links == 0


def test_peer_that_lost_its_state_keeps_documents_and_name() -> None:
    """A restarted peer always wins, even if it has lost its state."""
    cluster = formed(3)
    victim = cluster.nodes[2]
    victim.publish("ring", "4", b"ten blocks")
    cluster.run(1)
    victim.crash(dark=False, lose_state=True)
    cluster.run(1)

    victim.start()

    cluster.run_to(cluster.is_converged, within_s=15)
    for node in cluster.nodes:
        [ring] = node.mesh.queries.documents("ring")
        assert ring.payload == b"ten blocks"
    assert victim.disk.incarnation > 1


def test_restarted_peer_dials_its_targets() -> None:
    """A restarted container ignored the peers on its command line."""
    cluster = formed(3)
    node = cluster.nodes[2]
    node.crash(dark=False)
    node.disk.targets = ("10.0.0.1:6783",)
    node.start()

    assert node.mesh.queries.targets() == ("10.0.0.1:6783",)
    cluster.run_to(cluster.is_converged, within_s=10)


def test_address_of_two_peers_does_not_disturb_the_mesh() -> None:
    """A peer took a virtual address for its own, and its owner for a removed peer."""
    cluster = formed(3)
    owner, claimant, third = cluster.nodes
    facts = claimant.mesh._publisher.facts
    both = owner.mesh._publisher.facts.underlay_addresses + facts.underlay_addresses
    frames = cluster.network.frames

    claimant.mesh.update_facts(replace(facts, underlay_addresses=both), claimant.now)
    claimant.perform()
    cluster.run(120)

    assert cluster.is_converged()
    assert [node.mesh.queries.status().links for node in cluster.nodes] == [2, 2, 2]
    assert cluster.network.frames - frames < 1000
    # The peer is still found when it returns with its own address.
    third.crash(dark=False)
    cluster.run(3)
    third.start()
    cluster.run_to(cluster.is_converged, within_s=15)


def test_renamed_machine_is_not_dialled_repeatedly() -> None:
    """A peer that searched the former name dialled the new one, and each dial cut its link."""
    cluster = formed(3)
    machine = cluster.nodes[2]
    machine.crash(dark=False, lose_state=True)
    cluster.run(10)
    machine.name = PeerName(b"\x06\x00\x00\x00\x00\x01")
    machine.start()
    cluster.run(10)
    linked_since = [link.since for node in cluster.nodes for link in node.mesh._links]

    cluster.run(300)

    assert len(linked_since) == 6
    assert [link.since for node in cluster.nodes for link in node.mesh._links] == linked_since


def test_removals_of_one_peer_by_two_others_agree() -> None:
    """Both peers took over its addresses."""
    cluster = formed(4)
    one, other, _, gone = cluster.nodes
    gone.publish("ring", "4", b"ten blocks")
    cluster.run(1)
    gone.crash(dark=True)
    cluster.run(12)

    for node in (one, other):
        node.mesh.remove_peer(gone.name, node.now)
        node.perform()
    cluster.run(2)

    assert cluster.is_converged()
    assert all(node.mesh.queries.documents("ring") == [] for node in cluster.live)
    gone.start()
    cluster.run_to(cluster.is_converged, within_s=15)
    assert [each.payload for each in one.mesh.queries.documents("ring")] == [b"ten blocks"]


def test_wrong_clock_does_not_cost_a_link() -> None:
    """A peer whose clock was wrong by 15 minutes lost its links."""
    cluster = formed(3)

    for node, jump in zip(cluster.nodes, (3600.0, -3600.0, 900.0), strict=True):
        node.clock_offset += jump
        node.mesh.tick(node.now)
        node.perform()
    cluster.run(30)

    assert [node.mesh.queries.status().terminated_connections for node in cluster.nodes] == [
        0,
        0,
        0,
    ]
    cluster.nodes[1].publish("ring", "4", b"x")
    cluster.run_to(cluster.is_converged, within_s=5)


def test_message_against_the_rules_closes_only_its_link() -> None:
    cluster = formed(3)
    liar, victim, other = cluster.nodes
    [stream] = [each for each in liar.streams.values() if each.other.node is victim]

    liar.network.send(stream, Digest(buckets=3, bucket_digests=(1, 2, 3)))
    cluster.run(1)

    reasons = [each.last_error for each in liar.mesh.queries.connections()]
    assert victim.mesh.queries.status().terminated_connections == 1
    assert other.mesh.queries.status().terminated_connections == 0
    assert (
        any("not a power of two" in reason for reason in reasons)
        or liar.mesh.queries.status().links == 2
    )
