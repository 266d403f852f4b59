"""A handshake with a host that sends something wrong, or nothing."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from services.gossip.tests.shell.handshakes import MakeSide, MakeStreams, meet, refusals
from weave_gossip.codec.greeting import Greeting
from weave_gossip.codec.handshake import (
    decode_hello,
    encode_greeting,
    encode_hello,
    encode_refusal,
    encode_verdict,
)
from weave_gossip.core.messages import Refusal, RefusalCode
from weave_gossip.network.errors import LinkError
from weave_gossip.network.link.framing import MAX_HELLO_BYTES, encode_message, read_message
from weave_gossip.network.link.handshake import STEP_S, set_up
from weave_gossip.state.signing import Ed25519Signer


@pytest.mark.parametrize("proof", [b"", bytes(64)])
@pytest.mark.parametrize("secrets", [(), ("secret",)])
async def test_handshake_refuses_a_hello_without_a_valid_signature(
    make_streams: MakeStreams, make_side: MakeSide, secrets: tuple[str, ...], proof: bytes
) -> None:
    class Borrowed(Ed25519Signer):
        """The public key of another peer, without the private one."""

        def sign(self, data: bytes) -> bytes:
            return proof

    honest = make_side(1, *secrets, signer=Ed25519Signer(bytes(32), is_new=True))
    liar = make_side(2, *secrets, signer=Borrowed(bytes(32), is_new=True))

    outcomes = await meet(await make_streams(), honest, liar)

    assert [code for code, _, _ in refusals(outcomes)] == [RefusalCode.TAMPERED] * 2


@pytest.mark.slow
@pytest.mark.parametrize("size", [0, 31, 33])
async def test_handshake_refuses_a_hello_without_a_valid_key(
    make_streams: MakeStreams, make_side: MakeSide, size: int
) -> None:
    honest, liar = make_side(1), make_side(2)
    liar.signer.key = bytes(size)

    outcomes = await meet(await make_streams(), honest, liar)

    reason = f"malformed hello: key of {size} bytes, not 32"
    assert refusals(outcomes)[0] == (RefusalCode.MALFORMED, reason, False)
    assert honest.judged == []


async def test_handshake_refuses_a_recorded_hello(
    make_streams: MakeStreams, make_side: MakeSide
) -> None:
    here, there = await make_streams()
    victim, recorded = make_side(1), make_side(2)
    outcome = asyncio.ensure_future(set_up(there, victim, outbound=False))

    here.write(encode_message(encode_greeting(recorded.greeting)))
    here.write(encode_message(encode_hello(recorded.own_hello(1), bytes(32))))
    here.write(encode_message(encode_verdict(None)))

    with pytest.raises(LinkError, match="belongs to another greeting") as caught:
        await outcome
    assert caught.value.refusal.code is RefusalCode.TAMPERED
    assert victim.judged == []


@pytest.mark.parametrize(
    "sent",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"SSH-2.0-OpenSSH_9.2\r\n",
        encode_message(b"\xff\xff\xff"),
        b"\0\0\0\0",
    ],
)
async def test_handshake_names_a_host_that_is_not_a_peer(
    make_streams: MakeStreams, make_side: MakeSide, sent: bytes
) -> None:
    here, there = await make_streams()
    here.write(sent)

    with pytest.raises(LinkError, match="does not speak the weave protocol") as caught:
        await set_up(there, make_side(1), outbound=False)

    assert caught.value.refusal.code is RefusalCode.NOT_WEAVE


@pytest.mark.parametrize("hello", [b"\xff", b"", b"\x0a\x03abc"])
async def test_handshake_answers_a_malformed_hello_with_the_reason(
    make_streams: MakeStreams, make_side: MakeSide, hello: bytes
) -> None:
    here, there = await make_streams()
    outcome = asyncio.ensure_future(set_up(there, make_side(1), outbound=False))
    here.write(encode_message(encode_greeting(Greeting())))
    here.write(encode_message(hello))
    for _ in range(2):
        await read_message(here)

    answer = decode_hello(await read_message(here))
    here.finish()

    assert isinstance(answer, Refusal)
    assert answer.code is RefusalCode.MALFORMED
    with pytest.raises(LinkError, match="malformed hello"):
        await outcome


async def test_handshake_refuses_a_hello_over_the_limit_before_it_reads_it(
    make_streams: MakeStreams, make_side: MakeSide
) -> None:
    """Without a secret any host may send a hello, so it has a smaller limit than a frame."""
    here, there = await make_streams()
    outcome = asyncio.ensure_future(set_up(there, make_side(1), outbound=False))
    here.write(encode_message(encode_greeting(Greeting())))
    here.write((MAX_HELLO_BYTES + 1).to_bytes(4, "big"))
    for _ in range(2):
        await read_message(here)

    answer = decode_hello(await read_message(here))
    here.finish()

    assert answer == Refusal(
        RefusalCode.MALFORMED, "message of 65537 bytes, over the limit of 65536"
    )
    with pytest.raises(LinkError, match="over the limit"):
        await outcome


async def test_handshake_keeps_the_reason_when_a_malformed_hello_is_followed_by_a_refusal(
    make_streams: MakeStreams, make_side: MakeSide, clock: Any
) -> None:
    """The other side does not close. The reason is still the malformed hello, not the deadline."""
    here, there = await make_streams()
    outcome = asyncio.ensure_future(set_up(there, make_side(1), outbound=False))
    here.write(encode_message(encode_greeting(Greeting())))
    here.write(encode_message(b"\xff"))
    for _ in range(3):
        await read_message(here)

    await clock.advance(STEP_S + 1)

    with pytest.raises(LinkError, match="malformed hello"):
        await outcome


async def test_handshake_reads_a_refusal_instead_of_a_hello(
    make_streams: MakeStreams, make_side: MakeSide
) -> None:
    """A newer release may refuse a peer that this one would accept."""
    here, there = await make_streams()
    refusal = Refusal(RefusalCode.CLUSTER, "another cluster: here 'x', there ''")
    here.write(encode_message(encode_greeting(Greeting())))
    here.write(encode_message(encode_refusal(refusal)))

    with pytest.raises(LinkError) as caught:
        await set_up(there, make_side(1), outbound=False)

    assert caught.value.refusal == refusal
    assert caught.value.told_by_peer


@pytest.mark.parametrize(
    ("said", "awaited"),
    [
        ([], "greeting"),
        ([encode_greeting(Greeting())], "hello"),
    ],
)
async def test_handshake_has_a_deadline_for_each_step(
    make_streams: MakeStreams, make_side: MakeSide, clock: Any, said: list[bytes], awaited: str
) -> None:
    here, there = await make_streams()
    for message in said:
        here.write(encode_message(message))
    outcome = asyncio.ensure_future(set_up(there, make_side(1), outbound=False))
    await clock.advance(0)

    await clock.advance(STEP_S + 0.1)

    with pytest.raises(LinkError, match=f"no {awaited} within 5 s") as caught:
        async with asyncio.timeout(1):
            await outcome
    assert caught.value.refusal.code is RefusalCode.TIMEOUT


async def test_handshake_has_a_deadline_for_tls(
    make_streams: MakeStreams, make_side: MakeSide, clock: Any
) -> None:
    here, there = await make_streams()
    side = make_side(1, "secret")
    here.write(encode_message(encode_greeting(side.greeting)))
    outcome = asyncio.ensure_future(set_up(there, side, outbound=False))
    await clock.advance(0)

    await clock.advance(STEP_S + 0.1)

    with pytest.raises(LinkError, match="no TLS within 5 s"):
        async with asyncio.timeout(1):
            await outcome


async def test_handshake_reports_a_peer_that_closes_during_tls(
    make_streams: MakeStreams, make_side: MakeSide
) -> None:
    here, there = await make_streams()
    side = make_side(1, "secret")
    here.write(encode_message(encode_greeting(side.greeting)))
    here.finish()

    with pytest.raises(LinkError, match="the peer closed the connection"):
        await set_up(there, side, outbound=False)
