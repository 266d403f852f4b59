"""The first ring of a cluster that is large from the start."""

import random

from weave_ipam.core.ring.initial import Initial
from weave_ipam.core.values.documents import AcceptorState
from weave_ipam.core.values.options import Agreed
from weave_ipam.core.values.peers import Peers
from weave_ipam.core.values.results import PeerInfo
from weave_model.peer import PeerName
from weave_model.prefix import Prefix


def test_first_ring_has_few_seeds_because_each_document_repeats_them() -> None:
    names = [PeerName(b"\x02" + number.to_bytes(5)) for number in range(1000)]
    peers, effects, universe = Peers(names[0], ""), [], Prefix.parse("10.32.0.0/12")
    peers.replace(map(PeerInfo, names))
    initial = Initial(universe, peers.me, Agreed(), AcceptorState(), random.Random(1), effects)
    initial.want()

    for now in range(60):
        initial.step(now, peers, None, has_lost_state=False)

    assert effects[-1].genesis.seeds == tuple(names[:32])
