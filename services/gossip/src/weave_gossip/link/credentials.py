"""Derives from a shared secret what a peer needs for TLS: key id, authority and certificate. The
router gets another value for WireGuard."""

from __future__ import annotations

from dataclasses import dataclass, field

from weave_gossip.link.secret import derive_key


@dataclass(frozen=True, slots=True)
class Credentials:
    """The credentials of one secret. `chain` contains a private key. It and `pair_value` are never
    logged."""

    key_id: bytes
    authority: str
    chain: str = field(repr=False)
    # Routers derive the pre-shared keys of WireGuard from it.
    pair_value: bytes = field(repr=False)


def make_credentials(secret: str, cluster_id: str, name: str) -> Credentials:
    """The credentials of the peer with this name. Blocks while scrypt runs."""
    # A mesh without a secret does not need X.509 in memory.
    from weave_gossip.link.certificate import authority_certificate, peer_certificate

    key = derive_key(secret, cluster_id)
    authority, chain = authority_certificate(key.authority), peer_certificate(key.authority, name)
    return Credentials(key.key_id, authority.decode(), chain.decode(), key.pair_value)
