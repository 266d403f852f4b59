"""The handshake Noise_IKpsk2_25519_ChaChaPoly_BLAKE2s (noiseprotocol.org, revision 34).

The initiator knows the public key of the responder. Two messages give both ends the same two keys:

    -> e, es, s, ss      the initiator's keys, and a payload
    <- e, ee, se, psk    the responder's new key, and a payload

WireGuard gives this handshake its prologue and payloads (wire.py).
"""

from __future__ import annotations

import hashlib
import hmac
from copy import copy
from dataclasses import dataclass, field

from weave_sleeve.core.ciphers import Ciphers, KeyPair

_NAME = b"Noise_IKpsk2_25519_ChaChaPoly_BLAKE2s"
KEY_BYTES = 32
TAG_BYTES = 16
_STATIC_END = KEY_BYTES + KEY_BYTES + TAG_BYTES


@dataclass(frozen=True, slots=True)
class Keys:
    """The keys of a session, as one of its ends uses them."""

    sending: bytes = field(repr=False)
    receiving: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class Opened:
    """What a responder has read from the first message."""

    initiator: bytes
    payload: bytes


class Initiator:
    """The end that begins. `ephemeral` is a new private key for this handshake alone."""

    def __init__(
        self, ciphers: Ciphers, prologue: bytes, static: KeyPair, ephemeral: bytes, responder: bytes
    ) -> None:
        self._ciphers = ciphers
        self._static = static
        self._ephemeral = ciphers.key_pair(ephemeral)
        self._responder = responder
        self._transcript = _Transcript(ciphers, prologue, responder)

    def write(self, payload: bytes) -> bytes:
        """The first message."""
        transcript, ciphers = self._transcript, self._ciphers
        public = self._ephemeral.public
        transcript.mix_public(public)
        transcript.mix_key(ciphers.agree(self._ephemeral, self._responder))
        static = transcript.seal(self._static.public)
        transcript.mix_key(ciphers.agree(self._static, self._responder))
        return public + static + transcript.seal(payload)

    def read(self, message: bytes, shared_key: bytes) -> tuple[bytes, Keys]:
        """The payload of the second message, and the keys. After Forged, the true message can
        still be read."""
        transcript, ciphers = copy(self._transcript), self._ciphers
        public = message[:KEY_BYTES]
        transcript.mix_public(public)
        transcript.mix_key(ciphers.agree(self._ephemeral, public))
        transcript.mix_key(ciphers.agree(self._static, public))
        transcript.mix_shared_key(shared_key)
        payload = transcript.open(message[KEY_BYTES:])
        return payload, Keys(*transcript.split())


class Responder:
    """The end that answers."""

    def __init__(self, ciphers: Ciphers, prologue: bytes, static: KeyPair) -> None:
        self._ciphers = ciphers
        self._static = static
        self._transcript = _Transcript(ciphers, prologue, static.public)
        self._initiator = b""
        self._initiator_ephemeral = b""

    def read(self, message: bytes) -> Opened:
        """What the first message says. Raises Forged."""
        transcript, ciphers = self._transcript, self._ciphers
        self._initiator_ephemeral = message[:KEY_BYTES]
        transcript.mix_public(self._initiator_ephemeral)
        transcript.mix_key(ciphers.agree(self._static, self._initiator_ephemeral))
        self._initiator = transcript.open(message[KEY_BYTES:_STATIC_END])
        transcript.mix_key(ciphers.agree(self._static, self._initiator))
        return Opened(self._initiator, transcript.open(message[_STATIC_END:]))

    def write(self, ephemeral: bytes, shared_key: bytes, payload: bytes) -> tuple[bytes, Keys]:
        """The second message, and the keys."""
        transcript, ciphers = self._transcript, self._ciphers
        pair = ciphers.key_pair(ephemeral)
        transcript.mix_public(pair.public)
        transcript.mix_key(ciphers.agree(pair, self._initiator_ephemeral))
        transcript.mix_key(ciphers.agree(pair, self._initiator))
        transcript.mix_shared_key(shared_key)
        message = pair.public + transcript.seal(payload)
        receiving, sending = transcript.split()
        return message, Keys(sending, receiving)


class _Transcript:
    """A digest of all that was sent, and a key made of all secrets so far."""

    def __init__(self, ciphers: Ciphers, prologue: bytes, responder: bytes) -> None:
        self._ciphers = ciphers
        self._chain = digest(_NAME)
        self._key = b""
        self._digest = digest(digest(self._chain, prologue), responder)

    def mix_public(self, public: bytes) -> None:
        self._digest = digest(self._digest, public)
        self.mix_key(public)

    def mix_key(self, secret: bytes) -> None:
        self._chain, self._key = _derive(self._chain, secret, 2)

    def mix_shared_key(self, shared_key: bytes) -> None:
        self._chain, mixed, self._key = _derive(self._chain, shared_key, 3)
        self._digest = digest(self._digest, mixed)

    def seal(self, plain: bytes) -> bytes:
        sealed = self._ciphers.seal(self._key, plain, self._digest)
        self._digest = digest(self._digest, sealed)
        return sealed

    def open(self, sealed: bytes) -> bytes:
        plain = self._ciphers.open(self._key, sealed, self._digest)
        self._digest = digest(self._digest, sealed)
        return plain

    def split(self) -> list[bytes]:
        return _derive(self._chain, b"", 2)


def digest(*parts: bytes) -> bytes:
    """BLAKE2s of the parts in a row."""
    return hashlib.blake2s(b"".join(parts)).digest()


def _derive(chain: bytes, secret: bytes, count: int) -> list[bytes]:
    """HKDF with HMAC (RFC 5869), as Noise uses it."""
    extracted = hmac.digest(chain, secret, "blake2s")
    keys = [b""]
    for number in range(1, count + 1):
        keys.append(hmac.digest(extracted, keys[-1] + bytes([number]), "blake2s"))
    return keys[1:]
