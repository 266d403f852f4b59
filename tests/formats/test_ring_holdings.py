"""Recorded holdings, and the store of a peer that has some, are read as they were written."""

from tests.formats import holdings as given
from tests.formats.recorded import NEWEST, each_sample
from weave_ipam.codec.coordination import decode_returns
from weave_ipam.codec.store import state_of


def test_newest_holdings_are_written():
    assert given.sample() == NEWEST["holdings"]


@each_sample("holdings")
def test_holdings_and_their_stamp_are_read(sample):
    recorded = sample["holdings"]
    state = state_of({key: bytes.fromhex(text) for key, text in recorded["store"].items()}, "")

    assert decode_returns(bytes.fromhex(recorded["returns"])) == (given.LIFE,)
    assert (state.is_bound, *state.documents.values()) == (True, given.DOCUMENT)
