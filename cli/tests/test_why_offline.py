"""Without a router, `weave why` judges the kernel's way to the other node by what gossip knows."""

import pytest

from weave.gossip.v1.gossip_pb2 import GetStatusResponse
from weave_cli.diagnosis.verify.seen import Hop
from weave_cli.diagnosis.why import offline
from weave_cli.diagnosis.why.facts import Case, End, Place
from weave_cli.sources.answers import Answers
from weave_client.testing.answers import N2, N3
from weave_model.peer import PeerName
from weave_model.prefix import Prefix

AT_N2, AT_N3 = Prefix.parse("10.99.0.2"), Prefix.parse("10.99.0.3")
LINK_LOCAL = Prefix.from_bytes(PeerName.parse(N2).link_local, 128)
GOSSIP = GetStatusResponse(
    peers=[
        {"name": N2, "underlay_addresses": ["10.99.0.2"]},
        {"name": N3, "underlay_addresses": ["10.99.0.3"]},
    ]
)


@pytest.mark.parametrize(
    ("gossip", "hop", "result"),
    [
        (GOSSIP, Hop("vxlan-6784", AT_N2, gateway=AT_N2), "ok"),
        (GOSSIP, Hop("vxlan-6784", AT_N2, gateway=LINK_LOCAL), "ok"),
        (GOSSIP, Hop("vxlan-6784", AT_N3, gateway=AT_N3), "ok"),
        (GOSSIP, Hop("eth0", AT_N2, gateway=AT_N2), "ok"),
        (GOSSIP, Hop("vxlan-6784", AT_N3, gateway=AT_N2), "STOP"),
        (GOSSIP, Hop("vxlan-6784", AT_N3, gateway=LINK_LOCAL), "STOP"),
        (GOSSIP, Hop("eth0", AT_N3, gateway=AT_N3), "STOP"),
        (GOSSIP, Hop("tun0"), "STOP"),
        (None, Hop("vxlan-6784", gateway=AT_N2), "STOP"),
        (None, Hop("vxlan-6784", AT_N2, gateway=AT_N2), "?"),
    ],
)
def test_packets_must_reach_the_peer_that_the_route_means(gossip, hop, result):
    source = End(Place.POD, Prefix.parse("10.32.0.2"))
    target = End(Place.REMOTE_POD, Prefix.parse("10.40.0.2"), peer=N2)

    assert offline.path(Case(Answers(gossip=gossip), source, target), hop).result.value == result
