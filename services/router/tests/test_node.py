"""How the node combines what it learns from gossip and ipam."""

from __future__ import annotations

from dataclasses import replace

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core.planner.inputs import Peer
from weave_router.core.settings import Settings
from weave_router.node.node import Node

UNIVERSE = Prefix.parse("10.32.0.0/12")
SELF, OTHER, THIRD = (PeerName(bytes([2, 0, 0, 0, 0, number])) for number in (1, 2, 3))
PEERS = {name: Peer(name, (Prefix.parse(f"10.99.0.{name[-1]}"),)) for name in (SELF, OTHER, THIRD)}


def ring(lower: PeerName, upper: PeerName) -> dict[Family, RingView]:
    halves = zip(UNIVERSE.halves(), (lower, upper), strict=True)
    return {
        Family.IPV4: RingView(UNIVERSE, tuple(OwnedBlock(half, owner) for half, owner in halves))
    }


def names(node: Node) -> list[PeerName]:
    return [peer.name for peer in node.mesh.peers or ()]


def node() -> Node:
    made = Node(Settings(ipalloc_range=(UNIVERSE,)))
    made.mesh.learn_rings(ring(SELF, OTHER))
    made.mesh.learn_peers(PEERS.values())
    return made


def test_node_keeps_a_peer_with_addresses_when_gossip_lost_its_state() -> None:
    made = node()

    made.mesh.learn_peers([PEERS[SELF]])

    assert names(made) == [SELF, OTHER]
    assert made.mesh.told == {SELF}


def test_node_drops_an_unknown_peer_when_it_has_no_addresses() -> None:
    made = node()
    made.mesh.learn_peers([PEERS[SELF]])

    made.mesh.learn_rings(ring(SELF, SELF))

    assert names(made) == [SELF]


def test_node_keeps_peers_of_the_mesh_when_the_ring_changes() -> None:
    made = node()

    made.mesh.learn_rings(ring(SELF, SELF))

    assert names(made) == [SELF, OTHER, THIRD]


def test_node_replaces_a_kept_peer_when_the_mesh_knows_it_again() -> None:
    made = node()
    made.mesh.learn_peers([PEERS[SELF]])
    moved = replace(PEERS[OTHER], underlay=(Prefix.parse("10.99.0.77"),))

    made.mesh.learn_peers([PEERS[SELF], moved])

    assert made.mesh.peers == (PEERS[SELF], moved)


def test_node_keeps_the_nickname_of_a_peer_with_addresses() -> None:
    made = node()
    made.mesh.learn_nicknames({SELF: "n1", OTHER: "n2", THIRD: "n3"})

    made.mesh.learn_peers([PEERS[SELF]])
    made.mesh.learn_nicknames({SELF: "n1"})

    assert [made.mesh.title(peer) for peer in (SELF, OTHER, THIRD)] == [
        f"{SELF}(n1)",
        f"{OTHER}(n2)",
        str(THIRD),
    ]


def test_node_reports_peers_that_claim_one_address() -> None:
    made = node()
    made.own.name = SELF
    made.mesh.learn_nicknames({OTHER: "n2", THIRD: "n3"})
    shared = PEERS[OTHER].underlay

    made.mesh.learn_peers([PEERS[OTHER], replace(PEERS[THIRD], underlay=shared)])

    (problem,) = made.mesh.describe_claims(SELF, {shared[0]: THIRD})
    assert f"{OTHER}(n2)" in problem.text
    assert f"packets go to {THIRD}(n3)" in problem.text
