"""Trials find the open UDP ports of a peer, and the choice follows them."""

from __future__ import annotations

import random
from dataclasses import dataclass, field

import pytest
from hypothesis import given
from hypothesis import strategies as st

from services.router.tests.worlds import NAMES
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.paths import liveness
from weave_router.core.paths.port_choice import RETURN_S, PortChoice, PortChooser, Way
from weave_router.core.paths.port_trials import REST_S, Aim, Datagram, Finding, PortTrials

PEER, ADDRESS = NAMES[1], Prefix.parse("10.99.0.2")
CLEAR, ENCRYPTED = Aim(ADDRESS, 6784), Aim(ADDRESS, 6785)
NONE: frozenset[PeerName] = frozenset()
STEP_S = 0.05


@dataclass
class Network:
    """The peer answers at the ports in `open_`, after `rtt_s`."""

    open_: set[int]
    rtt_s: float = 0.0
    now: float = 0.0
    sent: int = 0
    trials: PortTrials = field(default_factory=lambda: PortTrials(random.Random(1)))
    answers: list[tuple[float, Datagram]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.trials.follow({PEER: CLEAR}, 0)

    def go(self, seconds: float) -> Finding | None:
        for _ in range(round(seconds / STEP_S)):
            while self.answers and self.answers[0][0] <= self.now:
                self.trials.answered(self.answers.pop(0)[1])
            asked = self.trials.due(self.now)
            self.sent += len(asked)
            self.answers += [(self.now + self.rtt_s, d) for d in asked if d.port in self.open_]
            self.now += STEP_S
        return self.trials.findings().get(PEER)


@pytest.mark.parametrize(
    ("open_", "finding"),
    [
        ({6783, 6784}, Finding.USUAL),
        ({6784}, Finding.USUAL),
        ({6783}, Finding.ONLY_SPARE),
        (set(), Finding.NOWHERE),
    ],
)
def test_trial_has_its_finding_before_the_last_probe_of_the_tunnel(
    open_: set[int], finding: Finding
) -> None:
    assert Network(open_).go((liveness.LOSSES - 2) * liveness.TIMEOUT_S) is finding


def test_trial_finds_a_port_that_opens_later() -> None:
    network = Network({6783})
    network.go(60)

    network.open_.add(6784)

    assert network.go(REST_S + 2) is Finding.USUAL


def test_one_lost_round_changes_no_finding() -> None:
    network = Network({6783, 6784})
    network.go(2)
    network.open_, before = {6783}, network.sent
    while network.sent == before:
        network.go(STEP_S)
    network.open_ = {6783, 6784}

    assert {network.go(STEP_S) for _ in range(100)} == {Finding.USUAL}


def test_answers_count_when_they_take_longer_than_a_round() -> None:
    network = Network({6783}, rtt_s=0.5)

    assert network.go(3) is Finding.ONLY_SPARE
    assert {network.go(1) for _ in range(60)} == {Finding.ONLY_SPARE}


def test_answer_with_another_token_is_ignored() -> None:
    network = Network(set())
    for _ in range(40):
        network.trials.answered(Datagram(ADDRESS, 6783, bytes(8), is_answer=True))
        network.go(STEP_S)

    assert network.go(0) is Finding.NOWHERE


def test_a_thousand_peers_at_the_spare_port_cost_forty_datagrams_a_second() -> None:
    network = Network({6783})
    network.trials.follow({PeerName(n.to_bytes(6, "big")): CLEAR for n in range(1, 1001)}, 0)
    network.go(45)
    before = network.sent

    network.go(60)

    assert 0 < network.sent - before <= 40 * 60


@given(port=st.integers(6783, 6786), token=st.binary(min_size=8, max_size=8), kind=st.booleans())
def test_datagram_is_read_as_written(port: int, token: bytes, kind: bool) -> None:
    datagram = Datagram(ADDRESS, port, token, kind)

    assert Datagram.parse(datagram.payload + b"later", ADDRESS) == datagram
    assert Datagram.parse(datagram.payload[:-1], ADDRESS) is None


def test_question_cannot_make_the_router_send_to_another_port() -> None:
    assert Datagram.parse(Datagram(ADDRESS, 53, bytes(8)).payload, ADDRESS) is None


@pytest.mark.parametrize(
    ("finding", "is_down", "stays"),
    [
        (None, True, True),
        (Finding.ONLY_SPARE, False, True),
        (Finding.USUAL, False, False),
        # The router of the peer is down, and its kernel carries the packets.
        (Finding.NOWHERE, False, True),
        (Finding.NOWHERE, True, False),
    ],
)
def test_peer_leaves_the_spare_port_only_for_a_reason(
    finding: Finding | None, is_down: bool, stays: bool
) -> None:
    ways = {PEER: Way(CLEAR, is_on_spare=True, is_down=is_down)}

    choice = PortChooser().choose(ways, {PEER: finding} if finding else {}, frozenset({PEER}), 0)

    assert (PEER in choice.spare) is stays
    assert not choice.reopened


def choose(chooser: PortChooser, finding: Finding, now: float) -> PortChoice:
    return chooser.choose({PEER: Way(ENCRYPTED, is_on_spare=True)}, {PEER: finding}, NONE, now)


def test_wireguard_returns_for_a_while_although_the_trial_has_ended() -> None:
    chooser = PortChooser()

    assert choose(chooser, Finding.ONLY_SPARE, 0).blocked == {PEER: ENCRYPTED}
    assert choose(chooser, Finding.USUAL, 1) == PortChoice(reopened=frozenset({ADDRESS}))
    assert chooser.choose({}, {}, NONE, RETURN_S).reopened == {ADDRESS}
    assert not chooser.choose({}, {}, NONE, 1 + RETURN_S).reopened


def test_returns_that_fail_become_rare_until_the_port_is_found_blocked() -> None:
    chooser = PortChooser()

    seconds = [now for now in range(3600) if choose(chooser, Finding.USUAL, now).reopened]

    assert 3 * RETURN_S < len(seconds) < 10 * RETURN_S
    choose(chooser, Finding.ONLY_SPARE, 3600)
    assert choose(chooser, Finding.USUAL, 3601).reopened


def leaves_tcp(*findings: Finding) -> list[bool]:
    """The choice after each finding for a peer whose packets take TCP."""
    chooser, ways = PortChooser(), {PEER: Way(ENCRYPTED, is_on_spare=False, is_by_tcp=True)}
    return [PEER in chooser.choose(ways, {PEER: each}, NONE, 0).udp_open for each in findings]


@pytest.mark.parametrize("opened", [Finding.USUAL, Finding.ONLY_SPARE])
def test_packets_leave_tcp_when_a_blocked_port_opens(opened: Finding) -> None:
    assert leaves_tcp(Finding.NOWHERE, Finding.NOWHERE, opened) == [False, False, True]


@pytest.mark.parametrize("finding", list(Finding))
def test_gossip_learns_whether_udp_is_still_blocked(finding: Finding) -> None:
    ways = {PEER: Way(ENCRYPTED, is_on_spare=False, is_by_tcp=True)}

    choice = PortChooser().choose(ways, {PEER: finding}, NONE, 0)

    assert (PEER in choice.udp_blocked) is (finding is Finding.NOWHERE)


def test_packets_stay_on_tcp_if_a_firewall_passes_trials_but_not_wireguard() -> None:
    """The router of the peer restarts in between."""
    assert leaves_tcp(Finding.USUAL, Finding.NOWHERE, Finding.USUAL) == [False, False, False]


def test_pause_doubles_if_packets_have_to_take_tcp_again_and_again() -> None:
    """A firewall blocks UDP under load, and opens it when packets have taken TCP for a minute."""
    chooser, ways = PortChooser(), {PEER: Way(ENCRYPTED, is_on_spare=False, is_by_tcp=True)}
    left = [0]
    for now in range(0, 2400, 10):
        finding = Finding.NOWHERE if now - left[-1] < 60 else Finding.USUAL
        if chooser.choose(ways, {PEER: finding}, NONE, now).udp_open:
            left.append(now)

    assert left[1:] == [60, 360, 960, 2160]


def test_many_peers_on_tcp_do_not_delay_the_trial_of_another_one() -> None:
    network = Network({6783})
    far = {PeerName(bytes([2, 1, 0, 0, n // 256, n % 256])): ENCRYPTED for n in range(300)}
    network.trials.follow(far, 0)
    network.go(30)

    network.trials.follow({**far, PEER: CLEAR}, network.now)

    assert network.go(1.5) is Finding.ONLY_SPARE
