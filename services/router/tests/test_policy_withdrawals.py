"""An address counts as withdrawn only if its owner says so, and then for good."""

from weave_model.prefix import Prefix
from weave_router.core.withdrawals import Listing, Withdrawals

A, B = Prefix.parse("10.32.0.2"), Prefix.parse("fd00::2")


def test_address_stays_withdrawn_when_another_pod_gets_it():
    found = Withdrawals([A, B])

    found.hear([A, B], Listing({B: "db"}, is_whole=True))
    found.hear([A, B], Listing({A: "next", B: "db"}, is_whole=True))

    assert found.withdrawn == {A}


def test_partial_listing_withdraws_only_an_address_with_another_pod():
    found = Withdrawals([A, B])
    found.hear([A, B], Listing({A: "web", B: "db"}, is_whole=False))

    found.hear([A, B], Listing({A: "next"}, is_whole=False))

    assert found.withdrawn == {A}
