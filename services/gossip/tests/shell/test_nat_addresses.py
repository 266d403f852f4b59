"""Which addresses of a peer are tried besides its own."""

import pytest

from weave_gossip.core.status import PeerView
from weave_gossip.driver.nat import NatAddresses, path_hosts
from weave_gossip.driver.node_facts import NodeFacts
from weave_model.peer import PeerName

PEER = PeerView(PeerName.parse("02:00:00:00:00:01"), "a", False, True, 1, "uid-a")
OWN, EXTERNAL, GATEWAY = "10.0.0.1", "203.0.113.1", "203.0.113.99"


@pytest.fixture
def nat():
    made = NatAddresses(is_protected=True)
    one = NodeFacts("a", "uid-a", (OWN, "fd00::1"), (GATEWAY, EXTERNAL, "203.0.113.2"))
    made.set_nodes([one, NodeFacts("b", "uid-b", ("10.0.0.2",), (GATEWAY,))])
    return made


def test_peer_without_a_link_has_the_first_external_address_that_is_not_shared(nat):
    assert nat.described(PEER).external_addresses == nat.fallbacks(OWN) == (EXTERNAL,)
    assert nat.fallbacks("10.0.0.2") == ()


def test_node_that_had_a_link_at_an_internal_address_is_not_dialled_at_a_public_one(nat):
    nat.linked(PEER.name, OWN)

    assert nat.fallbacks(OWN) == nat.fallbacks("fd00::1") == ()


@pytest.mark.parametrize(
    ("link", "hosts"),
    [(OWN, [OWN]), (EXTERNAL, [EXTERNAL, OWN]), (GATEWAY, [OWN, EXTERNAL, GATEWAY])],
)
def test_tcp_path_follows_the_link(nat, link, hosts):
    nat.linked(PEER.name, link)

    assert path_hosts(nat.described(PEER), [OWN]) == hosts


def test_peer_has_the_internal_ips_of_its_node_also_without_a_secret():
    nat = NatAddresses(is_protected=False)
    nat.set_nodes([NodeFacts("renamed", "uid-a", (OWN,), (EXTERNAL,))])

    described = nat.described(PEER)

    assert (described.node_addresses, described.external_addresses) == ((OWN,), ())
