"""A limited number of failures is remembered for some time."""

from __future__ import annotations

import pytest

from services.gossip.tests.shell.sides import peer_name
from weave_gossip.core.messages import Refusal, RefusalCode
from weave_gossip.network.failures import MAX_LOST, MAX_REFUSED, SHOWN_S, Failures

WRONG = Refusal(RefusalCode.SECRET_WRONG, "wrong secret")
SILENT = Refusal(RefusalCode.TIMEOUT, "nothing received for 8 s")


class Time:
    now = 1000.0

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def time() -> Time:
    return Time()


@pytest.fixture
def failures(time: Time) -> Failures:
    return Failures(time)


def test_failures_show_the_newest_refusal_of_each_host_for_a_while(
    failures: Failures, time: Time
) -> None:
    for port in (1, 2):
        assert failures.refused("10.0.0.9", f"10.0.0.9:{port}", WRONG, "wrong secret")

    [shown] = failures.refused_inbound()
    assert (shown.address, shown.reason) == ("10.0.0.9:2", "wrong secret")
    time.now += SHOWN_S + 1
    assert failures.refused_inbound() == []


def test_failures_forget_a_host_when_a_link_to_it_comes_up(failures: Failures) -> None:
    """The peer may connect from any of its addresses."""
    failures.refused("10.0.0.9", "10.0.0.9:1", WRONG, "wrong secret")
    failures.refused("[fd00::9]", "[fd00::9]:1", WRONG, "wrong secret")

    failures.accepted(["10.0.0.9", "[fd00::9]"])

    assert failures.refused_inbound() == []


@pytest.mark.parametrize("code", [RefusalCode.DUPLICATE, RefusalCode.UNSPECIFIED])
def test_failures_ignore_normal_events(failures: Failures, code: RefusalCode) -> None:
    assert not failures.refused("10.0.0.9", "10.0.0.9:1", Refusal(code, "why"), "why")
    assert failures.refused_inbound() == []


def test_failures_show_why_a_link_ended_for_a_while(failures: Failures, time: Time) -> None:
    failures.lost(peer_name(1), SILENT)

    assert failures.of(peer_name(1)) == "nothing received for 8 s"
    assert failures.of(peer_name(2)) == ""
    time.now += SHOWN_S + 1
    assert failures.of(peer_name(1)) == ""


@pytest.mark.parametrize("code", [RefusalCode.DUPLICATE, RefusalCode.SHED])
def test_failures_ignore_links_that_were_closed_on_purpose(
    failures: Failures, code: RefusalCode
) -> None:
    failures.lost(peer_name(1), Refusal(code, "another one leads there"))

    assert failures.of(peer_name(1)) == ""


def test_failures_stay_bounded_when_many_hosts_are_refused(failures: Failures) -> None:
    for number in range(MAX_REFUSED + 5):
        failures.refused(f"10.0.0.{number}", f"10.0.0.{number}:1", WRONG, "wrong secret")
    for number in range(MAX_LOST + 5):
        failures.lost(peer_name(number), SILENT)

    assert failures.refused_inbound()[0].address == "10.0.0.5:1"
    assert len(failures.refused_inbound()) == MAX_REFUSED
    assert failures.of(peer_name(4)) == ""
    assert failures.of(peer_name(5)) == "nothing received for 8 s"
