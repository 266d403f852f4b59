"""The handshake against published values, and its refusals."""

from __future__ import annotations

import pytest

from services.sleeve.tests.library import CIPHERS
from weave_sleeve.core.ciphers import Forged
from weave_sleeve.core.noise import Initiator, Keys, Responder

# Noise_IKpsk2_25519_ChaChaPoly_BLAKE2s in the test vectors of the Noise library "cacophony".
PROLOGUE = bytes.fromhex("4a6f686e2047616c74")
SHARED_KEY = b"This is my Austrian perspective!"
INITIATOR = bytes.fromhex("e61ef9919cde45dd5f82166404bd08e38bceb5dfdfded0a34c8df7ed542214d1")
INITIATOR_EPHEMERAL = bytes.fromhex(
    "893e28b9dc6ca8d611ab664754b8ceb7bac5117349a4439a6b0569da977c464a"
)
RESPONDER = bytes.fromhex("4a3acbfdb163dec651dfa3194dece676d437029c62a408b4c5ea9114246e4893")
RESPONDER_EPHEMERAL = bytes.fromhex(
    "bbdb4cdbd309f1a1f2e1456967fe288cadd6f712d65dc7b7793d5e63da6b375b"
)
FIRST = bytes.fromhex(
    "ca35def5ae56cec33dc2036731ab14896bc4c75dbb07a61f879f8e3afa4c7944001e21de9f98ddd8e2ad57527207feb5"
    "6253c9c94a9e496782ecfcb2a75fbcaf1b52948cc48daefe660c62119ab5000980c84831215f2441eba616548e832985"
    "464cf17e51ee93109008399a21f7e13f"
)
SECOND = bytes.fromhex(
    "95ebc60d2b1fa672c1f46a8aa265ef51bfe38e7ccb39ec5be34069f144808843cb765f2caef0751b8f007572dab03222"
    "17755c0632f365717edbf34d33e87a"
)
THIRD = bytes.fromhex("8153ca9833bc3c1b91a7e66e5f4d4f5b59bf9e64c2f20d15f0bba7")
FOURTH = bytes.fromhex("07af0c9c86e1b4e80f36b04ff7688d51141af3debd0332f0a705ef")


def initiator() -> Initiator:
    responder = CIPHERS.key_pair(RESPONDER).public
    return Initiator(CIPHERS, PROLOGUE, CIPHERS.key_pair(INITIATOR), INITIATOR_EPHEMERAL, responder)


def answer(shared_key: bytes = SHARED_KEY) -> tuple[bytes, Keys]:
    responder = Responder(CIPHERS, PROLOGUE, CIPHERS.key_pair(RESPONDER))
    responder.read(FIRST)
    return responder.write(RESPONDER_EPHEMERAL, shared_key, b"Murray Rothbard")


def test_initiator_writes_the_published_message() -> None:
    assert initiator().write(b"Ludwig von Mises") == FIRST


def test_responder_reads_and_writes_the_published_messages() -> None:
    opened = Responder(CIPHERS, PROLOGUE, CIPHERS.key_pair(RESPONDER)).read(FIRST)
    message, keys = answer()

    assert opened.initiator == CIPHERS.key_pair(INITIATOR).public
    assert opened.payload == b"Ludwig von Mises"
    assert message == SECOND
    assert CIPHERS.open(keys.receiving, THIRD, b"") == b"F. A. Hayek"
    assert CIPHERS.open(keys.sending, FOURTH, b"") == b"Carl Menger"


def test_initiator_reads_the_true_answer_after_a_forged_one() -> None:
    begun = initiator()
    begun.write(b"Ludwig von Mises")

    with pytest.raises(Forged):
        begun.read(bytes(len(SECOND)), SHARED_KEY)
    with pytest.raises(Forged):
        begun.read(answer(bytes(32))[0], SHARED_KEY)
    payload, keys = begun.read(SECOND, SHARED_KEY)

    assert payload == b"Murray Rothbard"
    assert CIPHERS.seal(keys.sending, b"F. A. Hayek", b"") == THIRD


@pytest.mark.parametrize("position", range(0, len(FIRST), 7))
def test_responder_refuses_a_changed_message(position: int) -> None:
    changed = bytearray(FIRST)
    changed[position] ^= 1

    with pytest.raises(Forged):
        Responder(CIPHERS, PROLOGUE, CIPHERS.key_pair(RESPONDER)).read(bytes(changed))


def test_derived_key_is_the_published_one() -> None:
    """Section 2.2.1 of draft-irtf-cfrg-xchacha-03."""
    key = bytes(range(32))
    nonce = bytes.fromhex("000000090000004a0000000031415927")

    assert CIPHERS.derived_key(key, nonce) == bytes.fromhex(
        "82413b4227b27bfed30e42508a877d73a0f9e4d58a74a853c12ec41326d3ecdc"
    )


def test_extended_cipher_gives_the_published_text() -> None:
    """Appendix A.3.1 of draft-irtf-cfrg-xchacha-03."""
    plain = (
        b"Ladies and Gentlemen of the class of '99: If I could offer you only one tip for the "
        b"future, sunscreen would be it."
    )
    key, nonce = bytes(range(0x80, 0xA0)), bytes(range(0x40, 0x58))
    associated = bytes.fromhex("50515253c0c1c2c3c4c5c6c7")

    sealed = CIPHERS.seal_extended(key, nonce, plain, associated)

    assert sealed[:16] == bytes.fromhex("bd6d179d3e83d43b9576579493c0e939")
    assert sealed[-16:] == bytes.fromhex("c0875924c1c7987947deafd8780acf49")
    assert CIPHERS.open_extended(key, nonce, sealed, associated) == plain
