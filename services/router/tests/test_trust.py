"""The decision whether two nodes trust each other."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

import pytest

from services.router.tests.worlds import NAMES
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.trust import (
    LONGEST_PAUSE_S,
    Consent,
    Evidence,
    Side,
    Trust,
    judge,
    pack,
    pause_after,
)

SUBNET, OTHER = Prefix.parse("10.99.0.0/24"), Prefix.parse("192.0.2.0/24")
HERE, THERE, GATEWAY = map(Prefix.parse, ("10.99.0.1", "10.99.0.2", "10.99.0.250"))
OWN = Side(NAMES[0], (HERE,), Consent((SUBNET,)))
PEER = Side(NAMES[1], (THERE,), Consent((SUBNET,), pack([OWN.name])))
SEEN = Evidence([THERE])


@pytest.mark.parametrize(
    ("peer", "evidence", "expected"),
    [
        (PEER, SEEN, Trust.CLEAR),
        (replace(PEER, underlay=()), SEEN, Trust.OUTSIDE),
        (replace(PEER, underlay=(THERE, Prefix.parse("fd99::2"))), SEEN, Trust.OUTSIDE),
        (replace(PEER, consent=Consent()), SEEN, Trust.ONE_SIDED),
        (replace(PEER, consent=replace(PEER.consent, subnets=(OTHER,))), SEEN, Trust.ONE_SIDED),
        (replace(PEER, consent=Consent((SUBNET,))), SEEN, Trust.ACCEPTED),
        (PEER, Evidence(), Trust.UNPROVEN),
        (PEER, Evidence([GATEWAY]), Trust.UNPROVEN),
        (PEER, Evidence([THERE, GATEWAY]), Trust.UNPROVEN),
        (PEER, replace(SEEN, is_silent=True), Trust.UNPROVEN),
        (PEER, replace(SEEN, is_relay=True), Trust.RELAY),
        (PEER, replace(SEEN, is_paused=True), Trust.FAILED),
    ],
)
def test_packets_stay_clear_only_while_all_conditions_hold(
    peer: Side, evidence: Evidence, expected: Trust
) -> None:
    assert judge(OWN, peer, evidence, Trust.CLEAR) is expected


def test_peer_cannot_make_itself_trusted() -> None:
    outside = Prefix.parse("192.0.2.9")
    peer = Side(PEER.name, (outside,), Consent((Prefix.parse("0.0.0.0/0"),), pack([OWN.name])))

    assert judge(OWN, peer, Evidence([outside]), Trust.CLEAR) is Trust.OUTSIDE


def test_packets_become_clear_only_after_the_kernel_has_stopped_to_use_the_peer_as_relay() -> None:
    assert judge(OWN, PEER, SEEN, Trust.ACCEPTED) is Trust.AGREED
    assert judge(OWN, PEER, SEEN, Trust.AGREED) is Trust.CLEAR


def test_consent_finds_no_name_across_two_others() -> None:
    first, second, across = (PeerName(each) for each in (b"aaabbb", b"cccddd", b"bbbccc"))

    assert not Consent(packed=first + second).accepts(across)
    assert Consent(packed=first + second + across).accepts(across)
    assert Consent(packed=first + second).accepts(first)


def test_pause_doubles_up_to_an_hour_and_begins_again_after_a_good_hour() -> None:
    pauses = [pause_after(None, 0)]
    for _ in range(7):
        pauses.append(pause_after(pauses[-1], pauses[-1].until + 5))

    assert [each.length_s / 60 for each in pauses] == [1, 2, 4, 8, 16, 32, 60, 60]
    assert pause_after(pauses[-1], pauses[-1].until + LONGEST_PAUSE_S + 1).length_s == 60


@dataclass(frozen=True)
class End:
    """One node. `known` is the document of the other one, as it has arrived here."""

    side: Side
    # Where the packets of the other node come from.
    source: Prefix
    decided: Trust = Trust.OUTSIDE
    applied: Trust = Trust.OUTSIDE
    known: Consent = Consent()  # noqa: RUF009 - it is frozen


def steps(near: End, far: End) -> Iterator[End]:
    """The router decides, the kernel follows, or the document of the other node arrives."""
    other = replace(far.side, consent=near.known)
    yield replace(near, decided=judge(near.side, other, Evidence([near.source]), near.applied))
    yield replace(near, applied=near.decided)
    named = [near.side.name] if far.decided.accepts and far.applied.accepts else []
    yield replace(near, known=Consent(far.side.consent.subnets, pack(named)))


def reachable(one: End, other: End) -> set[tuple[End, End]]:
    seen, waiting = {(one, other)}, [(one, other)]
    while waiting:
        a, b = waiting.pop()
        following = {(each, b) for each in steps(a, b)} | {(a, each) for each in steps(b, a)}
        waiting += following - seen
        seen |= following
    return seen


def test_no_clear_packet_is_refused_in_any_order_of_events() -> None:
    worlds = reachable(End(OWN, THERE), End(PEER, HERE))

    assert any(a.applied is b.applied is Trust.CLEAR for a, b in worlds)
    for a, b in worlds:
        assert a.applied is not Trust.CLEAR or b.applied.accepts
        assert b.applied is not Trust.CLEAR or a.applied.accepts


@pytest.mark.parametrize(
    "other",
    [End(PEER, GATEWAY), End(replace(PEER, consent=Consent((OTHER,))), HERE)],
    ids=["it sees this node behind NAT", "it trusts another subnet"],
)
def test_no_node_sends_clear_packets_if_the_other_one_does_not_agree(other: End) -> None:
    worlds = reachable(End(OWN, THERE), other)

    assert Trust.CLEAR not in {end.decided for world in worlds for end in world}
