"""Which datagrams also go over UDP, and which answer shows that UDP passes."""

from __future__ import annotations

import pytest

from services.gossip.tests.tcp_path.handshakes import answer, begin, packet
from weave_gossip.network.tcp_path.trial import PAUSE_S, Trial

DATA = b"\4\0\0\0" + bytes(144)


def test_second_attempt_of_a_handshake_goes_only_by_tcp() -> None:
    """The other node may have got the first one, and its answer was lost."""
    trial = Trial(0)
    times = (0, PAUSE_S, PAUSE_S + 5, 2 * PAUSE_S)

    assert [trial.includes(begin(b"here"), now) for now in times] == [False, True, False, True]


def test_packets_of_pods_go_only_by_tcp() -> None:
    assert not Trial(0).includes(DATA, PAUSE_S)


@pytest.mark.parametrize(
    ("datagram", "expected"),
    [(answer(b"here"), True), (answer(b"else"), False), (DATA, False), (b"\2\0\0\0", False)],
)
def test_only_the_answer_to_the_copy_shows_that_udp_passes(datagram: bytes, expected: bool) -> None:
    trial = Trial(0)
    assert not trial.is_passed(datagram)

    trial.includes(begin(b"here"), PAUSE_S)

    assert trial.is_passed(datagram) is expected
    assert not trial.is_passed(datagram)


@pytest.mark.parametrize("is_behind_nat", [False, True])
def test_only_a_node_behind_nat_copies_its_answers(is_behind_nat: bool) -> None:
    trial = Trial(0, is_behind_nat=is_behind_nat)

    assert trial.includes(answer(b"else"), PAUSE_S) is is_behind_nat


@pytest.mark.parametrize(
    ("datagram", "expected"),
    [
        (packet(b"mine"), True),
        (packet(b"mine", kind=6), False),
        (packet(b"else"), False),
        (begin(b"mine"), False),
        (b"", False),
    ],
)
def test_first_packet_of_the_session_confirms_a_copied_answer(
    datagram: bytes, expected: bool
) -> None:
    trial = Trial(0, is_behind_nat=True)
    assert not trial.is_passed(datagram)

    trial.includes(answer(b"else"), PAUSE_S)

    assert trial.is_passed(datagram) is expected
    assert not trial.is_passed(datagram)
