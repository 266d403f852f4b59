"""What the core needs of a library for cryptography. The shell hands it in."""

from __future__ import annotations

from dataclasses import dataclass, field

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Protocol
else:
    Protocol = object


class Forged(Exception):
    """A message was not made with the expected key, or was changed on its way."""


@dataclass(frozen=True, slots=True)
class KeyPair:
    """A private key of X25519, and its public key. Both have 32 bytes."""

    private: bytes = field(repr=False)
    public: bytes


class Ciphers(Protocol):
    """X25519 (RFC 7748), and ChaCha20-Poly1305 (RFC 8439) with two lengths of the nonce."""

    def key_pair(self, private: bytes) -> KeyPair:
        """Computes the public key that belongs to a private one."""

    def agree(self, own: KeyPair, public: bytes) -> bytes:
        """The secret of two key pairs. Raises Forged for a public key that gives no secret."""

    def seal(self, key: bytes, plain: bytes, associated: bytes) -> bytes:
        """Encrypts with the nonce 0, since each key of a handshake encrypts one text."""

    def open(self, key: bytes, sealed: bytes, associated: bytes) -> bytes:
        """The reverse of `seal`. Raises Forged."""

    def seal_extended(self, key: bytes, nonce: bytes, plain: bytes, associated: bytes) -> bytes:
        """Encrypts with a random nonce of 24 bytes (XChaCha20-Poly1305)."""

    def open_extended(self, key: bytes, nonce: bytes, sealed: bytes, associated: bytes) -> bytes:
        """The reverse of `seal_extended`. Raises Forged."""
