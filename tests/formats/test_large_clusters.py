"""Samples of what only large clusters store. Never change them."""

from weave_ipam.codec import fence_book
from weave_ipam.core.values.documents import Registration
from weave_model.peer import PeerName


def test_overflow_has_the_recorded_key_and_value():
    peer = PeerName(bytes.fromhex("020000000002"))

    value = fence_book.register(b"", [Registration(peer, 1, "node-2")])

    assert fence_book.overflow_of(peer) == "ipam/returns/1"
    assert value.hex() == "0a120a0602000000000210011a066e6f64652d32"
