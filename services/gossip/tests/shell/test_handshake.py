"""A handshake ends with a link that both sides accepted, or with a reason that both know."""

from __future__ import annotations

import errno
from dataclasses import replace

import pytest

from services.gossip.tests.shell.handshakes import MakeSide, MakeStreams, meet, refusals
from weave_gossip.core.messages import Refusal, RefusalCode
from weave_gossip.network.link.framing import PlainStream
from weave_gossip.network.link.handshake import Agreed

LIMIT = Refusal(RefusalCode.LIMIT, "Connection limit reached (1)")


@pytest.mark.parametrize("secret", [None, "secret"])
async def test_handshake_gives_a_link_to_matching_peers(
    make_streams: MakeStreams, make_side: MakeSide, secret: str | None
) -> None:
    secrets = [secret] if secret else []
    dialler, listener = make_side(1, *secrets), make_side(2, *secrets)

    here, there = await meet(await make_streams(), dialler, listener)

    assert isinstance(here, Agreed)
    assert isinstance(there, Agreed)
    assert (here.hello.name, there.hello.name) == (listener.name, dialler.name)
    assert here.encrypted is there.encrypted is bool(secret)
    here.stream.write(b"frame")
    assert await there.stream.read_exactly(5) == b"frame"


async def test_handshake_gives_both_sides_the_epoch_of_the_dialler(
    make_streams: MakeStreams, make_side: MakeSide
) -> None:
    dialler, listener = make_side(1), make_side(2)

    here, there = await meet(await make_streams(), dialler, listener, epoch=77)

    assert [judged[1:] for judged in dialler.judged + listener.judged] == [(True, 77), (False, 77)]
    assert isinstance(here, Agreed)
    assert isinstance(there, Agreed)
    assert here.epoch == there.epoch == 77


@pytest.mark.parametrize("slow_one", [0, 1])
async def test_handshake_explains_a_refused_hello_to_both_sides(
    make_streams: MakeStreams, make_side: MakeSide, slow_one: int
) -> None:
    sides = [make_side(1), make_side(2)]
    sides[slow_one].verdict = LIMIT

    outcomes = await meet(await make_streams(), *sides)

    told = [False, True] if slow_one == 0 else [True, False]
    assert refusals(outcomes) == [(LIMIT.code, LIMIT.reason, each) for each in told]


@pytest.mark.parametrize(
    ("ours", "theirs", "expected"),
    [
        (["a"], ["b"], [RefusalCode.SECRET_WRONG] * 2),
        (["a"], [], [RefusalCode.SECRET_MISSING, RefusalCode.SECRET_UNWANTED]),
        ([], ["a"], [RefusalCode.SECRET_UNWANTED, RefusalCode.SECRET_MISSING]),
    ],
)
async def test_handshake_reports_a_wrong_secret_on_both_sides(
    make_streams: MakeStreams,
    make_side: MakeSide,
    ours: list[str],
    theirs: list[str],
    expected: list[RefusalCode],
) -> None:
    outcomes = await meet(await make_streams(), make_side(1, *ours), make_side(2, *theirs))

    assert [code for code, _, _ in refusals(outcomes)] == expected


async def test_handshake_works_for_every_pair_while_the_secret_changes(
    make_streams: MakeStreams, make_side: MakeSide
) -> None:
    old, both, new = make_side(1, "old"), make_side(2, "new", "old"), make_side(3, "new")

    for pair in [(old, both), (both, old), (both, new), (new, both), (both, both)]:
        outcomes = await meet(await make_streams(), *pair)
        assert refusals(outcomes) == []


async def test_handshake_refuses_a_host_that_knows_only_the_key_id(
    make_streams: MakeStreams, make_side: MakeSide
) -> None:
    """The greeting is not encrypted, so any host can copy a key id."""
    honest, liar = make_side(1, "secret"), make_side(2, "guess")
    key_id = honest.greeting.key_ids[0]
    liar.greeting = replace(liar.greeting, key_ids=(key_id,))
    liar.contexts = {key_id: next(iter(liar.contexts.values()))}

    for pair in [(honest, liar), (liar, honest)]:
        outcomes = await meet(await make_streams(), *pair)
        assert {code for code, _, _ in refusals(outcomes)} == {RefusalCode.SECRET_WRONG}
        assert len(refusals(outcomes)) == 2


async def test_handshake_keeps_its_refusal_when_the_other_side_has_closed(
    make_streams: MakeStreams, make_side: MakeSide, monkeypatch: pytest.MonkeyPatch
) -> None:
    def finish(self: PlainStream) -> None:
        raise OSError(errno.ENOTCONN, "Transport endpoint is not connected")

    monkeypatch.setattr(PlainStream, "finish", finish)

    outcomes = await meet(await make_streams(), make_side(1, verdict=LIMIT), make_side(2))

    assert {(code, reason) for code, reason, _ in refusals(outcomes)} == {
        (LIMIT.code, LIMIT.reason)
    }


async def test_handshake_refuses_a_name_that_differs_from_the_certificate(
    make_streams: MakeStreams, make_side: MakeSide
) -> None:
    honest, liar = make_side(1, "secret"), make_side(2, "secret", hello_name=make_side(3).name)

    outcomes = await meet(await make_streams(), honest, liar)

    assert [code for code, _, _ in refusals(outcomes)] == [RefusalCode.TAMPERED] * 2
    assert "the hello names 02:00:00:00:00:03, the certificate '02:00:00:00:00:02'" in str(outcomes)
