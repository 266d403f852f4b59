"""Signatures from libcrypto, compared with those of the package `cryptography`."""

from __future__ import annotations

import ctypes

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from weave_gossip.ed25519 import PrivateKey, is_signed

SEED = bytes(range(32))
DATA = b"a\0document"
KEY = PrivateKey(SEED).public
SIGNATURE = PrivateKey(SEED).sign(DATA)
# RFC 8032, 5.1: the order of the group.
ORDER = 2**252 + 27742317777372353535851937790883648493


@pytest.mark.parametrize("data", [b"", DATA, bytes(100_000)], ids=["empty", "short", "long"])
def test_key_signs_as_another_library_does(data: bytes) -> None:
    ours, other = PrivateKey(SEED), Ed25519PrivateKey.from_private_bytes(SEED)

    assert ours.public == other.public_key().public_bytes_raw()
    assert ours.sign(data) == other.sign(data)
    assert is_signed(ours.public, other.sign(data), data)


@pytest.mark.parametrize(
    ("key", "signature", "data"),
    [
        (KEY, SIGNATURE, b"a\0Document"),
        (b"", SIGNATURE, DATA),
        (KEY[:-1], SIGNATURE, DATA),
        (KEY + b"\0", SIGNATURE, DATA),
        (b"\xff" * 32, SIGNATURE, DATA),
        (KEY, b"", DATA),
        (KEY, SIGNATURE[:-1], DATA),
        (KEY, SIGNATURE + b"\0", DATA),
        (
            KEY,
            SIGNATURE[:32]
            + (int.from_bytes(SIGNATURE[32:], "little") + ORDER).to_bytes(32, "little"),
            DATA,
        ),
    ],
    ids=range(9),
)
def test_wrong_input_is_refused_and_leaves_no_error_for_tls(
    key: bytes, signature: bytes, data: bytes
) -> None:
    assert not is_signed(key, signature, data)
    assert ctypes.CDLL("libcrypto.so.3").ERR_peek_error() == 0


def test_seed_of_another_size_is_refused() -> None:
    with pytest.raises(ValueError, match="32 bytes, not 31"):
        PrivateKey(SEED[1:])
