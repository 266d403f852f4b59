"""This peer's key (Ed25519, RFC 8032), and signatures of Hellos and documents."""

from __future__ import annotations

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from weave_gossip.core.messages import Hello
from weave_model.peer import PeerName

_HELLO_LABEL = b"weave hello 1\0"
_PATH_LABEL = b"weave path 1\0"


class Ed25519Signer:
    """Implements the core's Signer. About 40 us to sign and 130 us to verify."""

    def __init__(self, seed: bytes, *, is_new: bool) -> None:
        """`seed`: 32 random bytes, which are the private key."""
        self._private = Ed25519PrivateKey.from_private_bytes(seed)
        self.key = self._private.public_key().public_bytes_raw()
        self.is_new = is_new

    def sign(self, data: bytes) -> bytes:
        """See Signer."""
        return self._private.sign(data)

    def verify(self, key: bytes, signature: bytes, data: bytes) -> bool:
        """See Signer."""
        return is_signed(key, signature, data)


def is_signed(key: bytes, signature: bytes, data: bytes) -> bool:
    """Whether the signature was made with this key. False if `key` is not a valid key."""
    try:
        Ed25519PublicKey.from_public_bytes(key).verify(signature, data)
    except InvalidSignature, ValueError:
        return False
    return True


def hello_bytes(hello: Hello, greeting_digest: bytes) -> bytes:
    """The signed bytes of the proof in a Hello. The greetings have nonces, so it fits one link."""
    return _HELLO_LABEL + greeting_digest + hello.name + hello.instance


def path_bytes(dialler: PeerName, listener: PeerName, greeting_digest: bytes) -> bytes:
    """The signed bytes of a PathProof. The listener cannot pass it on to another peer."""
    return _PATH_LABEL + greeting_digest + dialler + listener
