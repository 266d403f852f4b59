"""The core's Ciphers, with the library of the packet loops (packets/secrets.c)."""

from __future__ import annotations

import ctypes
import struct
from ctypes import c_char_p, c_int
from functools import cache

from weave_sleeve.core.ciphers import Forged, KeyPair

_KEY_BYTES, _TAG_BYTES, _BLOCK_BYTES = 32, 16, 64
_NO_NONCE = bytes(12)
_WORDS = struct.Struct("<16I")
_HALF = struct.Struct("<8I")
_CONSTANT = struct.unpack("<4I", b"expand 32-byte k")
_TEXT = (c_char_p, c_char_p, c_char_p, c_int, c_char_p, c_int, c_char_p)


@cache
def _load(path: str) -> ctypes.CDLL:
    library = ctypes.CDLL(path)
    library.secrets_seal.argtypes = _TEXT
    library.secrets_open.argtypes = _TEXT
    for name, count in (("public_key", 2), ("agree", 4), ("stream", 3)):
        getattr(library, f"secrets_{name}").argtypes = (c_char_p,) * count
    return library


class LibraryCiphers:
    """See Ciphers."""

    def __init__(self, library: str) -> None:
        self._library = _load(library)

    def key_pair(self, private: bytes) -> KeyPair:
        """See Ciphers."""
        public = ctypes.create_string_buffer(_KEY_BYTES)
        if not self._library.secrets_public_key(_key(private), public):
            raise ValueError("this is not a private key")
        return KeyPair(private, public.raw)

    def agree(self, own: KeyPair, public: bytes) -> bytes:
        """See Ciphers."""
        secret = ctypes.create_string_buffer(_KEY_BYTES)
        keys = _key(own.private), _key(own.public), _key(public)
        if not self._library.secrets_agree(*keys, secret):
            raise Forged("the public key gives no secret")
        return secret.raw

    def seal(self, key: bytes, plain: bytes, associated: bytes) -> bytes:
        """See Ciphers."""
        return self._seal(key, _NO_NONCE, plain, associated)

    def open(self, key: bytes, sealed: bytes, associated: bytes) -> bytes:
        """See Ciphers."""
        return self._open(key, _NO_NONCE, sealed, associated)

    def seal_extended(self, key: bytes, nonce: bytes, plain: bytes, associated: bytes) -> bytes:
        """See Ciphers."""
        return self._seal(self.derived_key(key, nonce[:16]), _rest(nonce), plain, associated)

    def open_extended(self, key: bytes, nonce: bytes, sealed: bytes, associated: bytes) -> bytes:
        """See Ciphers."""
        return self._open(self.derived_key(key, nonce[:16]), _rest(nonce), sealed, associated)

    def derived_key(self, key: bytes, nonce: bytes) -> bytes:
        """HChaCha20: the first and the last row of the state after all rounds.

        The library has only ChaCha20, which adds the state before the rounds at the end. So this
        function subtracts it again.
        """
        stream = ctypes.create_string_buffer(_BLOCK_BYTES)
        self._library.secrets_stream(_key(key), nonce, stream)
        block = _WORDS.unpack(stream.raw)
        before = (*_CONSTANT, *struct.unpack("<4I", nonce))
        rows = zip(block[:4] + block[12:], before, strict=True)
        return _HALF.pack(*((after - start) % (1 << 32) for after, start in rows))

    def _seal(self, key: bytes, nonce: bytes, plain: bytes, associated: bytes) -> bytes:
        sealed = ctypes.create_string_buffer(len(plain) + _TAG_BYTES)
        text = (plain, len(plain), associated, len(associated), sealed)
        if not self._library.secrets_seal(_key(key), nonce, *text):
            raise ValueError("this text cannot be encrypted")
        return sealed.raw

    def _open(self, key: bytes, nonce: bytes, sealed: bytes, associated: bytes) -> bytes:
        plain = ctypes.create_string_buffer(max(1, len(sealed) - _TAG_BYTES))
        text = (sealed, len(sealed), associated, len(associated), plain)
        if not self._library.secrets_open(_key(key), nonce, *text):
            raise Forged("the tag does not fit")
        return plain.raw[: len(sealed) - _TAG_BYTES]


def _key(key: bytes) -> bytes:
    """The library reads as many bytes."""
    if len(key) != _KEY_BYTES:
        raise Forged(f"a key of {len(key)} bytes")
    return key


def _rest(nonce: bytes) -> bytes:
    return bytes(4) + nonce[16:]
