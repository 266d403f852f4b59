"""Turns a new TCP connection into a link that both sides accept: steps 1 to 4 of ADR 0001.

    greeting  --judge-->  TLS (with a common key)  -->  hello  --judge-->  verdict  -->  frames

Each step has its own deadline, so a silent host cannot hold a connection. A side that refuses sends
the reason before it closes. The `Side` (the core) decides which peers may have a link. This module
checks only the messages themselves.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from typing import Protocol

from weave_gossip.codec.greeting import Agreement, Greeting, greeting_digest, judge
from weave_gossip.codec.handshake import (
    decode_greeting,
    decode_hello,
    decode_verdict,
    encode_greeting,
    encode_hello,
    encode_refusal,
    encode_verdict,
)
from weave_gossip.core.messages import Hello, Refusal, RefusalCode
from weave_gossip.network.errors import LinkError
from weave_gossip.network.link.framing import (
    CLOSED_BY_PEER,
    MAX_GREETING_BYTES,
    MAX_HELLO_BYTES,
    ByteStream,
    PlainStream,
    encode_message,
    network_refusal,
    read_message,
)
from weave_gossip.network.link.tls import TlsContexts, TlsStream
from weave_gossip.state.signing import hello_bytes, is_signed
from weave_model.peer import PeerName

# ADR 0001. Enough for two round trips of a second each on a busy machine.
STEP_S = 5.0
NONCE_BYTES = 16


class Side(Protocol):
    """What a handshake needs to know of this peer."""

    @property
    def greeting(self) -> Greeting:
        """The greeting without a nonce. Each link gets a new one."""
        ...

    @property
    def contexts(self) -> Mapping[bytes, TlsContexts]:
        """The TLS contexts by key id, one per secret."""
        ...

    def sign(self, data: bytes) -> bytes:
        """Signs with the key in the Hello."""
        ...

    def own_hello(self, epoch: int) -> Hello:
        """The Hello to send. `epoch` is 0 on links that the other side dialled."""
        ...

    def judge_hello(self, hello: Hello, *, outbound: bool, epoch: int) -> Refusal | None:
        """Accepts (None) or refuses a Hello. `epoch` is that of the side that dialled."""
        ...


@dataclass(frozen=True, slots=True)
class Agreed:
    """A link that both sides have accepted. Frames follow on `stream`."""

    stream: ByteStream
    hello: Hello
    epoch: int
    protocol: int
    encrypted: bool


@dataclass(frozen=True, slots=True)
class Greeted:
    """The result of the greetings. The last three fields are those of the other greeting."""

    agreement: Agreement
    digest: bytes
    datagram_port: int
    datagram_peer: PeerName | None
    datagram_tls: bool


async def set_up(plain: PlainStream, side: Side, *, outbound: bool, epoch: int = 0) -> Agreed:
    """Runs all steps. Raises LinkError after it has told the other side the reason.

    After any error the caller must abort the stream.
    """
    greeted = await greet(plain, side, outbound=outbound)
    return await agree(plain, side, greeted, outbound=outbound, epoch=epoch)


async def agree(
    plain: PlainStream, side: Side, greeted: Greeted, *, outbound: bool, epoch: int = 0
) -> Agreed:
    """Runs the steps after the greetings. See `set_up`."""
    agreement, digest = greeted.agreement, greeted.digest
    stream: ByteStream = plain
    name_in_certificate = None
    if agreement.key_id is not None:
        context = side.contexts[agreement.key_id]
        tls = TlsStream(
            plain, context.dialling if outbound else context.listening, server_side=not outbound
        )
        async with step("TLS"):
            await tls.handshake()
        stream, name_in_certificate = tls, tls.peer_common_name()
    try:
        async with step("hello"):
            own = side.own_hello(epoch)
            own = replace(own, proof=side.sign(hello_bytes(own, digest)))
            stream.write(encode_message(encode_hello(own, digest)))
            hello, their_digest = await _read_hello(stream)
    except LinkError as error:
        if error.refusal.code is RefusalCode.MALFORMED and not error.told_by_peer:
            await tell(stream, encode_refusal(error.refusal))
        raise
    epoch = epoch if outbound else hello.link_epoch
    refusal = _check_integrity(hello, digest, their_digest, name_in_certificate)
    if not is_signed(hello.key, hello.proof, hello_bytes(hello, digest)):
        refusal = refusal or Refusal(RefusalCode.TAMPERED, "the hello is not signed with its key")
    refusal = refusal or side.judge_hello(hello, outbound=outbound, epoch=epoch)
    async with step("verdict"):
        await _exchange_verdicts(stream, refusal)
    return Agreed(stream, hello, epoch, agreement.protocol, agreement.key_id is not None)


async def greet(
    plain: PlainStream, side: Side, *, outbound: bool, datagram_port: int = 0
) -> Greeted:
    """Exchanges the greetings. See `set_up`."""
    mine = replace(side.greeting, nonce=os.urandom(NONCE_BYTES), datagram_port=datagram_port)
    if datagram_port:
        mine = replace(mine, datagram_peer=side.own_hello(0).name, datagram_tls=True)
    my_bytes = encode_greeting(mine)
    async with step("greeting"):
        plain.write(encode_message(my_bytes))
        try:
            their_bytes = await read_message(plain, MAX_GREETING_BYTES)
            theirs = decode_greeting(their_bytes)
        except ValueError:
            theirs, their_bytes = Greeting(magic=0), b""
        except LinkError as error:
            if error.refusal.code is not RefusalCode.MALFORMED:
                raise
            theirs, their_bytes = Greeting(magic=0), b""
    outcome = judge(mine, theirs)
    if isinstance(outcome, Refusal):
        if outcome.code is not RefusalCode.NOT_WEAVE:
            await tell(plain, encode_refusal(outcome))
        raise LinkError(outcome)
    both = (my_bytes, their_bytes) if outbound else (their_bytes, my_bytes)
    request = theirs.datagram_port, theirs.datagram_peer, theirs.datagram_tls
    return Greeted(outcome, greeting_digest(*both), *request)


async def _read_hello(stream: ByteStream) -> tuple[Hello, bytes]:
    data = await read_message(stream, MAX_HELLO_BYTES)
    try:
        decoded = decode_hello(data)
    except ValueError as error:
        raise LinkError(Refusal(RefusalCode.MALFORMED, f"malformed hello: {error}")) from error
    if isinstance(decoded, Refusal):
        raise LinkError(decoded, told_by_peer=True)
    return decoded


def _check_integrity(
    hello: Hello, digest: bytes, their_digest: bytes, name_in_certificate: str | None
) -> Refusal | None:
    if their_digest != digest:
        return Refusal(RefusalCode.TAMPERED, "the hello belongs to another greeting")
    if name_in_certificate is not None and name_in_certificate != str(hello.name):
        reason = f"the hello names {hello.name}, the certificate {name_in_certificate[:32]!r}"
        return Refusal(RefusalCode.TAMPERED, reason)
    return None


async def _exchange_verdicts(stream: ByteStream, refusal: Refusal | None) -> None:
    stream.write(encode_message(encode_verdict(refusal)))
    # A side that refuses still reads the other verdict. Closing with unread bytes would reset the
    # connection, and our verdict could be lost.
    try:
        theirs = decode_verdict(await read_message(stream, MAX_HELLO_BYTES))
    except (LinkError, ValueError) as error:
        if refusal is not None:
            raise LinkError(refusal) from error
        if isinstance(error, LinkError):
            raise
        raise LinkError(Refusal(RefusalCode.MALFORMED, f"malformed verdict: {error}")) from error
    if refusal is not None:
        # The other side may have closed already. Our refusal is the error to report.
        with suppress(OSError):
            stream.finish()
        raise LinkError(refusal)
    if theirs is not None:
        raise LinkError(theirs, told_by_peer=True)


async def tell(stream: ByteStream, message: bytes) -> None:
    """Sends a last message and waits up to STEP_S until the other side closes."""
    try:
        async with asyncio.timeout(STEP_S):
            stream.write(encode_message(message))
            stream.finish()
            while True:
                await stream.read_exactly(MAX_GREETING_BYTES)
    except OSError, LinkError, asyncio.IncompleteReadError:
        # The other side has closed, or does not answer.
        return


@asynccontextmanager
async def step(name: str, seconds: float | None = None) -> AsyncIterator[None]:
    """One step with its deadline. Turns errors of the network into LinkError."""
    seconds = seconds or STEP_S
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError as error:
        reason = f"no {name} within {seconds:g} s"
        raise LinkError(Refusal(RefusalCode.TIMEOUT, reason)) from error
    except asyncio.IncompleteReadError as error:
        raise LinkError(CLOSED_BY_PEER) from error
    except OSError as error:
        raise LinkError(network_refusal(error)) from error
