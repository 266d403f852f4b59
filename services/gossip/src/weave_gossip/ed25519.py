"""Ed25519 (RFC 8032) from OpenSSL's libcrypto.

Python has already loaded this library for TLS. The package `cryptography` has a second copy of it,
which needs 5 MB of memory.
"""

from __future__ import annotations

import contextlib
import ctypes
from collections.abc import Iterator
from ctypes import POINTER, c_char_p, c_int, c_size_t, c_void_p
from typing import Any

KEY_BYTES = 32
SIGNATURE_BYTES = 64
# openssl/obj_mac.h: NID_ED25519.
_ED25519 = 1087
# Unlike CDLL, it keeps the interpreter's lock. A call is shorter than the wait for that lock.
_LIBRARY = ctypes.PyDLL("libcrypto.so.3")


def _function(name: str, result: Any, *arguments: Any) -> Any:
    return ctypes.PYFUNCTYPE(result, *arguments)((name, _LIBRARY))


_NEW_KEY = (c_void_p, c_int, c_void_p, c_char_p, c_size_t)
_BEGIN = (c_int, c_void_p, c_void_p, c_void_p, c_void_p, c_void_p)
_new_private = _function("EVP_PKEY_new_raw_private_key", *_NEW_KEY)
_new_public = _function("EVP_PKEY_new_raw_public_key", *_NEW_KEY)
_public_of = _function("EVP_PKEY_get_raw_public_key", c_int, c_void_p, c_char_p, POINTER(c_size_t))
_free_key = _function("EVP_PKEY_free", None, c_void_p)
_new_context = _function("EVP_MD_CTX_new", c_void_p)
_free_context = _function("EVP_MD_CTX_free", None, c_void_p)
_begin_signing = _function("EVP_DigestSignInit", *_BEGIN)
_sign = _function(
    "EVP_DigestSign", c_int, c_void_p, c_char_p, POINTER(c_size_t), c_char_p, c_size_t
)
_begin_verifying = _function("EVP_DigestVerifyInit", *_BEGIN)
_verify = _function("EVP_DigestVerify", c_int, c_void_p, c_char_p, c_size_t, c_char_p, c_size_t)
_clear_errors = _function("ERR_clear_error", None)


class PrivateKey:
    """A key that signs. `public` has the 32 bytes of its public key."""

    def __init__(self, seed: bytes) -> None:
        """Raises ValueError unless `seed` has 32 bytes, and OSError if libcrypto lacks Ed25519."""
        self._key = None
        if len(seed) != KEY_BYTES:
            raise ValueError(f"a private key has {KEY_BYTES} bytes, not {len(seed)}")
        self._key = _new_private(_ED25519, None, seed, KEY_BYTES)
        public = ctypes.create_string_buffer(KEY_BYTES)
        if not self._key or _public_of(self._key, public, c_size_t(KEY_BYTES)) != 1:
            raise OSError("libcrypto cannot create an Ed25519 key")
        self.public = public.raw

    def __del__(self) -> None:
        _free_key(self._key)

    def sign(self, data: bytes) -> bytes:
        """The 64 bytes of the signature. Raises OSError."""
        signature = ctypes.create_string_buffer(SIGNATURE_BYTES)
        with _context() as context:
            if (
                _begin_signing(context, None, None, None, self._key) != 1
                or _sign(context, signature, c_size_t(SIGNATURE_BYTES), data, len(data)) != 1
            ):
                raise OSError("libcrypto cannot sign with Ed25519")
        return signature.raw


def is_signed(key: bytes, signature: bytes, data: bytes) -> bool:
    """Whether the signature was made with this key. False if `key` is not a valid key."""
    with _context() as context:
        public = _new_public(_ED25519, None, key, len(key))
        try:
            return bool(
                public
                and _begin_verifying(context, None, None, None, public) == 1
                and _verify(context, signature, len(signature), data, len(data)) == 1
            )
        finally:
            _free_key(public)


@contextlib.contextmanager
def _context() -> Iterator[int]:
    context = _new_context()
    if not context:
        raise MemoryError
    try:
        yield context
    finally:
        _free_context(context)
        # TLS would take an error that is left in this thread for its own.
        _clear_errors()
