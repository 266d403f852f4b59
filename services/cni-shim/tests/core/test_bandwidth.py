"""The limits that a runtime asks for."""

import pytest

from weave_cni_shim.core.bandwidth import parse_limits
from weave_cni_shim.core.failure import CniError

GIGABIT = 10**9


@pytest.mark.parametrize("bits", [0, 2**31 - 1, 2**32 - 1, (2**32 - 1) * 8 - 1])
def test_burst_that_stands_for_none_becomes_a_tenth_of_a_second(bits):
    limits = parse_limits({"EgressRate": GIGABIT, "EgressBurst": bits})

    assert (limits.ingress, limits.egress.burst_bytes) == (None, GIGABIT // 80)


@pytest.mark.parametrize(("bits", "size"), [(8_000_000, 1_000_000), (8, 66_000)])
def test_chosen_burst_stays_if_each_packet_fits(bits, size):
    assert parse_limits({"ingressRate": GIGABIT, "ingressBurst": bits}).ingress.burst_bytes == size


def test_zeros_are_no_limit():
    assert not parse_limits({"IngressRate": 0, "IngressBurst": 0, "EgressRate": 0})


@pytest.mark.parametrize("rate", [-1, 2**64, "10M", 1.5, True, [1]])
def test_wrong_rate_is_refused_with_its_field(rate):
    with pytest.raises(CniError, match=r"bandwidth\.ingressRate="):
        parse_limits({"ingressRate": rate})
