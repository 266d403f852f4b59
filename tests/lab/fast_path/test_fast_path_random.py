"""Random packets arrive on the fast path as on the normal path. `make compare-fast-path` sends more
(docs/adr/0022)."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.fast_path.comparison import compare_leased, compare_random
from tests.fast_path.site import Site, site

pytestmark = pytest.mark.lab

PACKETS = 2000


@pytest.fixture(scope="module", params=["vxlan", pytest.param("direct", marks=pytest.mark.nightly)])
def made(request: pytest.FixtureRequest) -> Iterator[Site]:
    with site(direct=request.param == "direct") as found:
        yield found


def test_random_packets_arrive_as_on_the_normal_path(made: Site) -> None:
    found = compare_random(made, 1, PACKETS)

    assert (found.only_fast, found.only_normal) == ([], [])
    # Otherwise it has compared nothing.
    assert found.handled > PACKETS / 20


def test_rules_see_each_packet_that_uses_an_outer_lease(made):
    found = compare_leased(made, 1, PACKETS)

    assert (found.only_fast, found.only_normal, found.unseen, found.handled) == ([], [], 0, 0)
    assert min(found.wrapped, found.unwrapped) > PACKETS / 50
