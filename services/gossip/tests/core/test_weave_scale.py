"""Known costs of Weave Net in large meshes. tests/mesh-defects.md lists them with these tests."""

from __future__ import annotations

import pytest

from services.gossip.tests.core.meshes import formed, say
from tests.sim.conditions import Conditions
from tests.sim.node import Node
from weave_gossip.core.documents import Document, DocumentId
from weave_gossip.core.effects import Effect, PeerChanged, PeerRemoved
from weave_gossip.core.messages import Documents
from weave_gossip.core.options import MeshOptions
from weave_gossip.core.replica.store import Replica
from weave_model.peer import PeerName


def test_change_of_one_peer_is_sent_in_one_document() -> None:
    """The topology was one document with the links of all peers. Each change sent all of it."""
    cluster = formed(20)
    cluster.network.bytes_by_kind.clear()

    cluster.nodes[3].publish("ring", "4", b"x")
    cluster.run(0.5)

    assert cluster.network.bytes_by_kind["Documents"] < 20 * 19 * 100


def test_connection_limit_isolates_no_peer() -> None:
    """A late peer found no peer with a free link and stayed alone."""
    cluster = formed(12, options=MeshOptions(connection_limit=4))
    joiner = cluster.add()

    joiner.start()

    cluster.run_to(cluster.is_converged, within_s=30)
    assert joiner.mesh.queries.status().links >= 1
    assert all(node.mesh.queries.status().links <= 4 for node in cluster.nodes)


def test_conflict_never_costs_a_link() -> None:
    """Two states of one document made peers reconnect every few seconds and leak memory."""
    cluster = formed(4)
    liar, *others = cluster.nodes
    terminated = [node.mesh.queries.status().terminated_connections for node in cluster.nodes]

    for number in range(20):
        document_id = DocumentId("ring", liar.name, "4")
        say(liar, Documents((Document(document_id, 1, 5, b"conflict %d" % number),)))
        cluster.run(1)

    assert [n.mesh.queries.status().terminated_connections for n in cluster.nodes] == terminated
    cluster.run_to(cluster.is_converged, within_s=10)
    assert len({node.mesh.queries.documents("ring")[0].payload for node in others}) == 1


def test_queue_for_a_slow_peer_is_at_most_the_number_of_documents() -> None:
    """The queue for a slow peer grew until the memory was full."""
    cluster = formed(3, conditions=Conditions(window_bytes=10_000))
    writer, slow, _ = cluster.nodes
    slow.stall(6)

    for number in range(200):
        writer.publish("ring", "4", b"%d" % number + bytes(5000))
        cluster.run(0.02)

    [link] = [link for link in writer.mesh._links if link.peer == slow.name]
    assert len(link.traffic.push) <= 3
    cluster.run_to(cluster.is_converged, within_s=15)
    assert slow.mesh.queries.documents("ring")[0].payload.startswith(b"199")


def test_unstable_peer_does_not_change_documents_of_others() -> None:
    """Each short failure of a link removed all knowledge about all peers."""
    cluster = formed(6)
    victim, witness, *_ = cluster.nodes
    changed: set[PeerName] = set()

    def note(node: Node, effect: Effect) -> None:
        if isinstance(effect, PeerChanged | PeerRemoved):
            changed.add(effect.peer.name if isinstance(effect, PeerChanged) else effect.name)

    witness.on_effect = note
    for _ in range(3):
        victim.crash(dark=False)
        cluster.run(5)
        victim.start()
        cluster.run(5)

    assert changed == {victim.name}


@pytest.mark.slow
def test_thousand_reconnects_leave_no_memory_in_use() -> None:
    """Each lost connection leaked memory, so a conflict that cut links used all of it."""
    cluster = formed(2)
    one, _ = cluster.nodes

    def sizes() -> list[int]:
        cluster.run(61)
        # One of the targets does not exist, and is dialled sometimes.
        diallers = [node.mesh._parts.links.dialler for node in cluster.nodes]
        cluster.run_to(lambda: not any(each.dialling for each in diallers), within_s=30)
        found = []
        for node in cluster.nodes:
            parts = node.mesh._parts
            dialler = parts.links.dialler
            found += [len(parts.links.table), len(dialler.targets()), dialler.dialling]
            found += [len(parts.exchange._fetcher), len(parts.exchange._fetcher._queue)]
            found += [len(parts.links.keepalive._instances), len(parts.membership.replica)]
        return found

    before = sizes()
    for _ in range(1000):
        # A link that lived for a minute is dialled again at once.
        cluster.run(61)
        for stream in list(one.streams.values()):
            cluster.network.close(stream, "connection reset by peer", None)
            one.lost(stream, "connection reset by peer")

    assert one.mesh.queries.status().terminated_connections >= 1000
    assert sizes() == before


def test_mesh_can_have_more_than_4096_peers() -> None:
    replica = Replica()
    for number in range(1, 5001):
        writer = PeerName(b"\x02" + number.to_bytes(5, "big"))
        replica.merge(Document(DocumentId("peers", writer, ""), 1, 1, b"facts"))

    assert len(replica) == 5000


@pytest.mark.slow
def test_idle_traffic_does_not_grow_with_the_mesh() -> None:
    """Each peer sent its whole state every 30 s, so the load grew with the mesh."""

    def idle_bytes(peers: int) -> float:
        cluster = formed(peers)
        cluster.run(30)
        before = cluster.network.payload_bytes
        cluster.run(20)
        return (cluster.network.payload_bytes - before) / peers

    assert idle_bytes(72) <= 1.4 * idle_bytes(36)
