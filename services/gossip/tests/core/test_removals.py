"""Removals follow the documents that are held, and do not cost more the more there are."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from services.gossip.tests.core.meshes import formed, say
from tests.sim.cluster import Cluster
from tests.sim.codec import SimCodec
from tests.sim.node import Node
from weave_gossip.core.documents import TOPIC_REMOVED, Document, DocumentId
from weave_gossip.core.effects import DocumentRemoved, Effect, PeerChanged, PeerRemoved
from weave_gossip.core.facts import Removed
from weave_gossip.core.membership.view import Membership
from weave_gossip.core.messages import Documents
from weave_gossip.core.outbox import Outbox
from weave_gossip.core.peering.expiry import FORGET_CHECK_S
from weave_gossip.core.replica import quota
from weave_gossip.core.replica.store import Merged
from weave_model.peer import PeerName

OWN, *OTHERS = [PeerName(bytes([2, 0, 0, 0, 0, number])) for number in range(1, 5)]


class CountingCodec(SimCodec):
    def __init__(self) -> None:
        super().__init__()
        self.decoded = 0

    def decode_removed(self, payload: bytes) -> tuple[Removed, ...]:
        self.decoded += 1
        return super().decode_removed(payload)


CODEC = SimCodec()
payloads = st.lists(st.builds(Removed, st.sampled_from(OTHERS), st.integers(0, 3))).map(
    lambda removed: CODEC.encode_removed(tuple(removed))
)
documents = st.builds(
    lambda writer, version, payload: Document(
        DocumentId(TOPIC_REMOVED, writer, ""), 1, version, payload, withdrawn=not payload
    ),
    st.sampled_from(OTHERS),
    st.integers(1, 4),
    payloads | st.just(b"nonsense"),
)


def lives(membership: Membership) -> set[tuple[PeerName, int]]:
    return {
        (peer, life)
        for peer in OTHERS
        for life in range(5)
        if membership.removals.departed.covers(peer, life)
    }


@given(st.lists(documents))
def test_removals_are_those_of_the_documents_held(arrived: list[Document]) -> None:
    membership = Membership(OWN, CODEC, Outbox(0.0))
    for document in arrived:
        membership.merge(document)

    rebuilt = Membership(OWN, CODEC, Outbox(0.0))
    for document in membership.replica:
        rebuilt.merge(document)

    assert lives(membership) == lives(rebuilt)


def test_removal_is_read_without_reading_all_others() -> None:
    codec = CountingCodec()
    membership = Membership(OWN, codec, Outbox(0.0))
    payload = codec.encode_removed((Removed(OTHERS[0], 1),))

    for number in range(1, 101):
        writer = PeerName(b"\x06" + number.to_bytes(5, "big"))
        membership.merge(Document(DocumentId(TOPIC_REMOVED, writer, ""), 1, 1, payload))

    assert codec.decoded <= 2 * 100


def test_removals_count_for_the_memory_that_they_need() -> None:
    membership = Membership(OWN, CODEC, Outbox(0.0))
    fitting = quota.POOL_BYTES // quota.WEIGHTS[TOPIC_REMOVED] // (1 << 20)

    merged = [
        membership.merge(Document(DocumentId(TOPIC_REMOVED, writer, ""), 1, 1, bytes(1 << 20)))
        for writer in [PeerName(b"\x06" + n.to_bytes(5, "big")) for n in range(1, fitting + 3)]
    ]

    assert merged[0] is Merged.NEWER
    assert merged[-1] is Merged.FULL


def test_nodes_that_live_for_a_short_time_leave_nothing_behind(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each node removes the one before it, as in a cluster that replaces its nodes every day."""
    monkeypatch.setattr(quota, "MAX_REMOVAL_DOCUMENTS", 6)
    monkeypatch.setattr(quota, "MAX_WRITERS", 12)
    cluster = formed(3)

    former = None
    for number in range(16):
        node = cluster.add(PeerName(b"\xfe\x00\x00\x00\x00" + bytes([number])))
        node.start()
        cluster.run(1)
        cluster.run_to(cluster.is_converged, within_s=30)
        node.publish("ring", "", b"blocks")
        if former is not None:
            node.mesh.remove_peer(former.name, node.now)
            node.perform()
        cluster.run(3 * FORGET_CHECK_S)
        node.crash(dark=False)
        cluster.run(3)
        former = node

    replica = cluster.nodes[0].mesh._membership.replica
    assert len({document.id.writer for document in replica}) == 4


def test_node_without_address_blocks_is_forgotten_after_an_hour() -> None:
    """With the IPAM plugin of another project no node has blocks."""
    cluster = formed(3)
    gone, *others = cluster.nodes
    gone.publish("pods", "", b"two pods")
    gone.publish("ring", "", b"blocks")
    gone.mesh.withdraw("ring", "", gone.now)
    gone.perform()
    cluster.run(1)

    gone.crash(dark=False)

    def is_forgotten() -> bool:
        return all(
            gone.name not in {peer.name for peer in node.mesh.queries.peers()} for node in others
        )

    cluster.run_to(is_forgotten, within_s=2 * 3600, every_s=60)


def test_false_removals_do_not_disturb_the_consumers_of_documents() -> None:
    """Otherwise one member could interrupt the routes of all nodes again and again."""
    cluster = formed(4)
    liar, *others = cluster.nodes
    for node in others:
        node.publish("ring", "", b"blocks")
    cluster.run(3)
    lost: list[Effect] = []

    def note(node: Node, effect: Effect) -> None:
        is_away = isinstance(effect, PeerChanged) and not effect.peer.reachable
        if is_away or isinstance(effect, DocumentRemoved | PeerRemoved):
            lost.append(effect)

    for node in others:
        node.on_effect = note
    for version in range(100, 130):
        removed = [Removed(node.name, node.disk.incarnation) for node in others]
        payload = cluster.codec.encode_removed(tuple(removed))
        removal = Document(DocumentId("removed", liar.name, ""), 1, version, payload)
        say(liar, Documents((removal,)))
        cluster.run(1)

    assert all(node.disk.incarnation > 1 for node in others)
    assert lost == []
    liar.crash(dark=False)
    cluster.run(20)
    cluster.run_to(cluster.is_converged, within_s=30)


def test_invented_writers_are_removed_after_an_hour_in_one_document() -> None:
    """Otherwise a member could use up the places of all writers forever."""
    cluster = formed(3)
    liar, *others = cluster.nodes
    own = liar.name, liar.disk.key
    for number in range(1, 41):
        liar.name, liar.disk.key = PeerName(b"\x06fake" + bytes([number])), bytes([number]) * 32
        facts = Document(DocumentId("peers", liar.name, ""), 1, 1, _facts_of(others[0], cluster))
        unknown = Document(DocumentId("unknown", liar.name, ""), 1, 1, b"x")
        say(liar, Documents((facts if number % 2 else unknown,)))
    liar.name, liar.disk.key = own
    cluster.run(3)
    liar.crash(dark=False)
    replica = others[0].mesh._membership.replica
    assert len({document.id.writer for document in replica}) == 43

    cluster.run_to(
        lambda: len({document.id.writer for document in replica}) == 2, within_s=7500, every_s=60
    )

    versions = [document.version for document in replica if document.id.topic == TOPIC_REMOVED]
    assert max(versions) <= 4


def _facts_of(node: Node, cluster: Cluster) -> bytes:
    return cluster.codec.encode_facts(node.mesh._publisher.facts)
