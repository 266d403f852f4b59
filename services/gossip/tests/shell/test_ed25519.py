"""Keys and signatures, compared with those that release 7e9261b2 made."""

from __future__ import annotations

import pytest

from weave_gossip.state.signing import Ed25519Signer, is_signed

SEED = bytes(range(32))
DATA = b"a\0document"
KEY = bytes.fromhex("03a107bff3ce10be1d70dd18e74bc09967e4d6309ba50d5f1ddc8664125531b8")
SIGNATURE = bytes.fromhex(
    "95b75f9ccdc11fea6dd76758d556eeb429e979aca7f18dded0219cb18359cf00"
    "140c33b7308e774a1e3bf409cfab5a4b6917105c96340c9593241c49ab65bd0a"
)
# RFC 8032, 5.1: the order of the group.
ORDER = 2**252 + 27742317777372353535851937790883648493


def test_stored_key_signs_as_before() -> None:
    signer = Ed25519Signer(SEED, is_new=False)

    assert (signer.key, signer.sign(DATA)) == (KEY, SIGNATURE)
    assert is_signed(KEY, SIGNATURE, DATA)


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
def test_wrong_input_is_refused(key: bytes, signature: bytes, data: bytes) -> None:
    assert not is_signed(key, signature, data)


def test_seed_of_another_size_is_refused() -> None:
    with pytest.raises(ValueError, match="32 bytes"):
        Ed25519Signer(SEED[1:], is_new=False)
