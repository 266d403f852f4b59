"""Keys from a secret, certificates, and TLS over a stream that is already in use."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from cryptography import x509

from services.gossip.tests.shell.sides import credentials
from weave_gossip.core.messages import RefusalCode
from weave_gossip.network.errors import LinkError
from weave_gossip.network.link.certificate import authority_certificate, peer_certificate
from weave_gossip.network.link.credentials import make_credentials
from weave_gossip.network.link.framing import PlainStream
from weave_gossip.network.link.secret import derive_key
from weave_gossip.network.link.tls import TlsContexts, TlsStream, make_contexts

MakeStreams = Callable[..., Any]
KEY = derive_key("secret", "")


def contexts_of(name: str, secret: str = "secret") -> TlsContexts:
    return make_contexts(credentials(secret, "", name))


async def shake_hands(
    here: PlainStream, there: PlainStream, ours: TlsContexts, theirs: TlsContexts
) -> tuple[TlsStream, TlsStream, list[BaseException | None]]:
    dialler = TlsStream(here, ours.dialling, server_side=False)
    listener = TlsStream(there, theirs.listening, server_side=True)
    outcomes = await asyncio.gather(
        dialler.handshake(), listener.handshake(), return_exceptions=True
    )
    return dialler, listener, list(outcomes)


def test_derive_key_is_deterministic() -> None:
    assert derive_key("secret", "") == KEY


def test_derive_key_differs_for_another_secret_or_cluster() -> None:
    others = [derive_key("secret2", ""), derive_key("secret", "blue")]

    assert len({KEY.key_id, *(key.key_id for key in others)}) == 3
    assert len({KEY.authority, *(key.authority for key in others)}) == 3
    assert len({KEY.pair_value, *(key.pair_value for key in others)}) == 3


def test_keys_are_hidden_in_their_text_form() -> None:
    assert str(KEY.authority) not in repr(KEY)
    assert repr(KEY.pair_value) not in repr(KEY)
    issued = credentials("secret", "", "x")
    assert repr(issued.pair_value) not in repr(issued)


def test_certificates_never_expire() -> None:
    """A node whose clock shows 1970 or 2100 can join, too."""
    for pem in (authority_certificate(KEY.authority), peer_certificate(KEY.authority, "x")):
        certificate = x509.load_pem_x509_certificate(pem[pem.index(b"-----BEGIN CERT") :])
        assert certificate.not_valid_before_utc.year == 1970
        assert certificate.not_valid_after_utc.year == 9999


async def test_tls_shows_the_name_in_the_other_certificate_to_both_sides(
    make_streams: MakeStreams,
) -> None:
    here, there = await make_streams()
    ours, theirs = contexts_of("one"), contexts_of("two")

    dialler, listener, outcomes = await shake_hands(here, there, ours, theirs)

    assert outcomes == [None, None]
    assert dialler.peer_common_name() == "two"
    assert listener.peer_common_name() == "one"


@pytest.mark.parametrize("size", [0, 1, 100_000])
async def test_tls_carries_bytes_in_both_directions(make_streams: MakeStreams, size: int) -> None:
    here, there = await make_streams()
    contexts = contexts_of("one")
    dialler, listener, _ = await shake_hands(here, there, contexts, contexts)

    dialler.write(bytes(size))
    listener.write(b"answer")

    assert await listener.read_exactly(size) == bytes(size)
    assert await dialler.read_exactly(6) == b"answer"


async def test_tls_keeps_bytes_that_were_already_buffered(make_streams: MakeStreams) -> None:
    """The first TLS record may arrive together with the clear bytes before it."""
    here, there = await make_streams()
    contexts = contexts_of("one")
    dialler = TlsStream(here, contexts.dialling, server_side=False)
    here.write(b"clear")
    handshake = asyncio.ensure_future(dialler.handshake())
    await asyncio.sleep(0)

    clear = await there.read_exactly(5)
    await TlsStream(there, contexts.listening, server_side=True).handshake()
    await handshake

    assert clear == b"clear"


async def test_tls_reports_a_wrong_secret_on_both_sides_for_another_authority(
    make_streams: MakeStreams,
) -> None:
    here, there = await make_streams()
    ours, theirs = contexts_of("one"), contexts_of("two", "other")

    _, _, outcomes = await shake_hands(here, there, ours, theirs)

    for outcome in outcomes:
        assert isinstance(outcome, LinkError)
        assert outcome.refusal.code is RefusalCode.SECRET_WRONG


async def test_tls_reports_a_refused_certificate_to_the_dialler_at_the_first_read(
    make_streams: MakeStreams,
) -> None:
    """With TLS 1.3 the client's handshake has already ended, so the first read fails."""
    here, there = await make_streams()
    right = contexts_of("one")
    liar = replace(right, dialling=_context_of_liar())

    dialler, _, outcomes = await shake_hands(here, there, liar, right)

    assert outcomes[0] is None
    with pytest.raises(LinkError, match="wrong secret"):
        await dialler.read_exactly(1)


def _context_of_liar() -> ssl.SSLContext:
    """This side trusts the right authority, but its certificate comes from another one."""
    honest = credentials("secret", "", "liar")
    mixed = replace(honest, chain=credentials("other", "", "liar").chain)
    return make_contexts(mixed).dialling


async def test_tls_reports_bytes_that_are_not_tls(make_streams: MakeStreams) -> None:
    here, there = await make_streams()
    here.write(b"this is not a record of TLS at all")

    with pytest.raises(LinkError, match="broken TLS") as caught:
        await TlsStream(there, contexts_of("one").listening, server_side=True).handshake()

    assert caught.value.refusal.code is RefusalCode.MALFORMED


async def test_tls_ends_the_stream_when_bytes_were_changed(make_streams: MakeStreams) -> None:
    here, there = await make_streams()
    contexts = contexts_of("one")
    dialler, listener, _ = await shake_hands(here, there, contexts, contexts)
    listener.write(b"proof")
    await dialler.read_exactly(5)

    there.write(b"\x17\x03\x03\x00\x20" + bytes(32))

    with pytest.raises(LinkError, match="broken TLS") as caught:
        await dialler.read_exactly(1)
    assert caught.value.refusal.code is RefusalCode.MALFORMED


async def test_tls_stream_ends_after_its_last_byte(make_streams: MakeStreams) -> None:
    here, there = await make_streams()
    contexts = contexts_of("one")
    dialler, listener, _ = await shake_hands(here, there, contexts, contexts)

    dialler.write(b"last")
    dialler.finish()

    assert await listener.read_exactly(4) == b"last"
    with pytest.raises(asyncio.IncompleteReadError):
        await listener.read_exactly(1)


def test_credentials_fit_their_secret_and_hide_their_key() -> None:
    one, other = (make_credentials(secret, "", "one") for secret in ("secret", "other"))

    assert one.key_id == KEY.key_id
    assert other.key_id == derive_key("other", "").key_id
    assert "PRIVATE" not in repr(one)
    assert make_contexts(one).dialling.verify_mode is ssl.CERT_REQUIRED
