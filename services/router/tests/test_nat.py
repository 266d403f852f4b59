"""What a node concludes about NAT from its own contacts and from the documents of witnesses."""

from dataclasses import replace

import pytest

from services.router.tests.changing_cluster import NAMES, OWN, ChangingCluster, underlay
from weave_model.errors import Invalid
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.paths.path_choice import MAX_GATEWAYS, Reach
from weave_router.core.paths.probes import ProbeKind
from weave_router.core.planner.inputs import Peer
from weave_router.core.planner.peer_path import Cause, PathState, PeerPath
from weave_router.node import codec
from weave_router.service import problem_list

RELAY, PEER = NAMES[:2]
HOME, SHOP, HOSTER = (Prefix.parse(f"203.0.113.{number}") for number in (1, 2, 3))
SHOP6 = Prefix.parse("2001:db8::2")
APART = {OWN: HOME, PEER: SHOP}
# The seeds of clusters without trusted subnets and direct paths.
ENCRYPTED, PLAIN = 4, 3


class Three(ChangingCluster):
    """This node, a peer that does not answer, and a relay that has seen these gateways."""

    def __init__(self, gateways, seed=ENCRYPTED):
        super().__init__(seed)
        for name in NAMES[2:]:
            self._leave(name)
        self.reaches[RELAY] = Reach(gateways=gateways)
        self.cut()

    def cut(self):
        self.silent = {(kind, PEER) for kind in ProbeKind}
        self.wireguard.answering.discard(PEER)

    def mend(self):
        self.silent = set()
        self.wireguard.answering.add(PEER)

    def path(self, name=PEER) -> PeerPath:
        self._tell()
        for _ in range(80):
            list(self._step())
        return self.paths.wanted.paths[name]

    def problems(self):
        found = problem_list.of_paths(self.paths.wanted.paths, self.node.mesh)
        return [f"{each.cause}. {each.remedy}" for each in found]

    def published(self) -> Reach:
        return codec.read_reach(codec.write_reach(self.paths.reach(self.now)).SerializeToString())


def test_relay_between_two_gateways_is_normal():
    cluster = Three(APART)

    path = cluster.path()

    assert (path.route.via, path.health.state) == (RELAY, PathState.ESTABLISHED)
    assert path.is_nat_relay
    assert path.health.is_behind_nat
    assert not cluster.problems()
    assert cluster.published().nat_relayed == {PEER}


@pytest.mark.parametrize(
    ("gateways", "cause", "is_behind_nat"),
    [
        ({}, Cause.NO_ANSWER, False),
        ({OWN: HOME, PEER: HOME}, Cause.NO_ANSWER, False),
        ({OWN: HOME}, Cause.NAT_BLOCKED, False),
        ({PEER: SHOP}, Cause.NAT_BLOCKED, True),
        ({OWN: HOME, PEER: SHOP6}, Cause.NO_ANSWER, False),
    ],
)
def test_other_relays_are_faults(gateways, cause, is_behind_nat):
    cluster = Three(gateways)

    path = cluster.path()

    assert (path.route.via, path.health.cause) == (RELAY, cause)
    assert path.health.is_across_nat is (cause is Cause.NAT_BLOCKED)
    assert path.health.is_behind_nat is is_behind_nat
    assert len(cluster.problems()) == 1
    assert not cluster.published().nat_relayed


def test_gateways_of_two_families_differ_if_the_peer_is_on_another_link():
    cluster = Three({OWN: HOME, PEER: SHOP6})
    cluster.peers[PEER] = Peer(PEER, (Prefix.parse("192.168.3.4"), Prefix.parse("fd00:3::4")))

    assert cluster.path().is_nat_relay


@pytest.mark.parametrize("name", [OWN, PEER])
def test_node_with_an_external_address_should_be_reached(name):
    cluster = Three(APART)
    if name == PEER:
        cluster.peers[PEER] = Peer(PEER, underlay(PEER), external=(SHOP,))
    cluster.node.mesh.learn_links((), has_external=name == OWN)

    assert cluster.path().health.cause is Cause.NAT_BLOCKED


def test_pair_that_could_talk_has_a_fault_even_behind_two_gateways():
    cluster = Three(APART)
    cluster.mend()
    assert not cluster.path().health.is_across_nat

    cluster.cut()

    assert cluster.path().health.cause is Cause.NO_ANSWER


def test_mesh_link_proves_that_a_pair_could_talk():
    cluster = Three(APART)
    assert cluster.path().is_nat_relay

    cluster.node.mesh.learn_links([PEER], has_external=False)

    assert cluster.path().health.cause is Cause.NO_ANSWER


def test_node_in_the_network_of_the_relay_needs_no_witness():
    cluster = Three({PEER: SHOP})
    cluster.reaches[PEER] = Reach(gateways={RELAY: HOSTER})
    assert cluster.path().is_nat_relay

    cluster = Three({OWN: HOME})
    cluster.wireguard.gateways[RELAY] = HOSTER
    assert cluster.path().is_nat_relay

    # A public node sees the gateway of the relay, too.
    cluster.reaches[PEER] = Reach(gateways={RELAY: HOSTER})
    assert cluster.path().health.cause is Cause.NAT_BLOCKED


def test_two_gateways_without_a_relay_ask_for_one():
    cluster = Three(APART)
    cluster.reaches[RELAY] = replace(cluster.reaches[RELAY], exceptions={PEER: 0})

    assert cluster.path().health.state is PathState.FAILED
    [problem] = cluster.problems()
    assert "both nodes are behind NAT, and no third node relays" in problem


def test_nat_without_encryption_asks_for_it():
    cluster = Three({}, PLAIN)
    cluster.peers[PEER] = Peer(PEER, underlay(PEER), link=(SHOP,))

    cluster.path()

    [problem] = cluster.problems()
    assert "only encrypted traffic passes NAT. Set encryption=on" in problem


def test_witness_needs_no_mesh_link_and_follows_a_new_address():
    cluster = Three({})
    cluster.mend()
    for gateway in (SHOP, HOME):
        cluster.wireguard.gateways[PEER] = gateway

        health = cluster.path().health

        assert (health.cause, health.is_across_nat) == (None, True)
        assert cluster.published().gateways == {PEER: gateway}


@pytest.mark.parametrize(
    ("tunnel", "link", "named"), [(SHOP6, SHOP, SHOP), (SHOP, SHOP6, SHOP), (HOME, SHOP, HOME)]
)
def test_witness_names_the_gateway_in_ipv4_if_it_can(tunnel, link, named):
    cluster = Three({})
    cluster.mend()
    cluster.peers[PEER] = Peer(PEER, underlay(PEER), link=(link,))
    cluster.wireguard.gateways[PEER] = tunnel

    cluster.path()

    assert cluster.published().gateways == {PEER: named}


def test_node_behind_nat_learns_it_from_the_peer():
    cluster = Three({OWN: HOME})

    health = cluster.path(RELAY).health

    assert (health.cause, health.is_across_nat, health.is_behind_nat) == (None, True, False)


def test_restarted_witness_keeps_its_word_until_it_sees_the_peer():
    cluster = Three({})
    cluster.reaches[OWN] = Reach(gateways={PEER: SHOP})
    cluster.path()
    assert cluster.published().gateways == {PEER: SHOP}

    cluster.mend()

    cluster.path()
    assert not cluster.published().gateways


def test_document_is_bounded_and_checked():
    many = {PeerName(b"\x02" + n.to_bytes(5)): HOME for n in range(1, MAX_GATEWAYS + 9)}
    message = codec.write_reach(Reach(gateways=many))
    assert len(codec.read_reach(message.SerializeToString()).gateways) == MAX_GATEWAYS

    message.gateways[0].address = b"12345"

    with pytest.raises(Invalid):
        codec.read_reach(message.SerializeToString())
