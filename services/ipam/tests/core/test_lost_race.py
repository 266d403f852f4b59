"""A first ring that this peer proposed in vain is as doubtful as any other."""

import random

from weave_ipam.core.ring.initial import Initial
from weave_ipam.core.ring.paxos import AcceptorState
from weave_ipam.core.values.options import Agreed
from weave_ipam.core.values.peers import Peers
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import Genesis

ME, OTHER = (PeerName(bytes([2, 0, 0, 0, 0, number])) for number in (1, 2))


def test_own_proposal_is_doubted_after_another_one_has_won():
    effects, real = [], Genesis((OTHER,))
    initial = Initial(
        Prefix.parse("10.0.0.0/24"), ME, Agreed(), AcceptorState(), random.Random(1), effects
    )
    initial.is_wanted = True
    for second in range(0, 6000, 60):
        initial.step(second, Peers(ME, "me"), None, has_lost_state=False)
    own = effects[-1].genesis
    initial.agree(real)

    initial.agree(own)

    assert own == Genesis((ME,))
    assert initial.pinned([real]) is None
