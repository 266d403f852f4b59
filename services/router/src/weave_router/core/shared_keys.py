"""The pre-shared key of WireGuard for each pair of nodes, derived from a secret of the mesh
(docs/adr/0020)."""

from __future__ import annotations

import hmac
from collections.abc import Sequence
from dataclasses import dataclass, field

_LABEL = b"weave wireguard pair 1\0"


@dataclass(frozen=True, slots=True)
class MeshSecret:
    """A secret of the mesh, as gossip tells it. All nodes may know `id`. `value` is derived from
    the secret, and is never logged."""

    id: str
    value: bytes = field(repr=False)


def common_secret(own: Sequence[MeshSecret], other: Sequence[str]) -> MeshSecret | None:
    """The secret for the pre-shared key of this node and another one. None: they have no common
    one.

    `other`: the ids that the other node publishes. Both lists begin with the current secret. Both
    nodes find the same one: that which is first in both lists together, or else has the lower id.
    """
    ranks = {
        (place + other.index(secret.id), secret.id): secret
        for place, secret in enumerate(own)
        if secret.id in other
    }
    return ranks[min(ranks)] if ranks else None


def pair_key(secret: MeshSecret, one: bytes, other: bytes) -> bytes:
    """The pre-shared key of two WireGuard devices, by their public keys in any order."""
    return hmac.digest(secret.value, _LABEL + min(one, other) + max(one, other), "sha256")
