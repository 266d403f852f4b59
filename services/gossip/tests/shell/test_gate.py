"""Lanes decide which hosts may begin a handshake. A refusal costs other hosts nothing."""

from __future__ import annotations

import pytest

from weave_gossip.core.links.gate import (
    HOST_REFILL_S,
    LONGEST_WAIT_S,
    Lane,
    TokenBucket,
    network_of,
)


def test_bucket_allows_a_burst_and_then_one_per_refill() -> None:
    bucket = TokenBucket(size=3, refill_s=0.05, now=100.0)

    waits = [bucket.take(100.0) for _ in range(5)]

    assert waits == pytest.approx([0, 0, 0, 0.05, 0.1])


def test_bucket_refills_up_to_its_size() -> None:
    bucket = TokenBucket(size=2, refill_s=1.0, now=0.0)
    for _ in range(4):
        bucket.take(0.0)

    waits = [bucket.take(1000.0) for _ in range(3)]

    assert waits == pytest.approx([0, 0, 1])


def test_lane_does_not_delay_others_for_refused_connections() -> None:
    lane = Lane(0.0, burst=10, max_per_host=5)
    for _ in range(1000):
        lane.enter("flood", 0.0)

    place = lane.enter("other", 0.0)

    assert place is not None
    assert place.wait_s == 0


def test_lane_allows_a_burst_then_delays_and_then_refuses() -> None:
    lane = Lane(0.0, burst=2)

    places = [lane.enter(f"peer{number}", 0.0) for number in range(100)]

    waits = [place.wait_s for place in places if place is not None]
    assert waits[:4] == pytest.approx([0, 0, 0.05, 0.1])
    assert len(waits) == 82
    assert max(waits) == pytest.approx(LONGEST_WAIT_S)


def test_lane_limits_the_rate_of_one_host() -> None:
    lane = Lane(0.0)
    places = [lane.enter("busy", step / 100) for step in range(1000)]
    for place in places:
        if place is not None:
            lane.leave(place)

    taken = 0
    for step in range(1000):
        place = lane.enter("busy", 10 + step / 100)
        if place is not None:
            taken += 1
            lane.leave(place)

    assert 95 <= taken <= 135


def test_lane_gives_up_its_oldest_place_when_full() -> None:
    lane = Lane(0.0, max_handshakes=2)

    places = [lane.enter(host, 0.0) for host in ("a", "b", "c")]

    assert lane.take_surplus() is places[0]
    assert lane.take_surplus() is None


def test_network_of_treats_an_ipv6_subnet_as_one_host() -> None:
    assert network_of("2001:db8::1") == network_of("2001:db8::ffff:2")
    assert network_of("2001:db8::1") != network_of("2001:db8:0:1::1")
    assert network_of("fe80::1%eth0") == "fe80::/64"
    assert network_of("192.0.2.1") != network_of("192.0.2.2")


@pytest.mark.parametrize("uptime", [0.0, 66_000.1, 67_823.456789, 1e6 + 1 / 3, 1e8 + 0.7])
def test_bucket_is_full_at_first_however_long_the_machine_runs(uptime: float) -> None:
    bucket = TokenBucket(3, HOST_REFILL_S, uptime)

    waits = [bucket.take(uptime) for _ in range(4)]

    assert waits[:3] == [0.0, 0.0, 0.0]
    assert waits[3] == pytest.approx(HOST_REFILL_S, abs=1e-6)
