"""Limits for what a peer says about itself, in its Hello and in its document on topic `peers`.

All other peers keep these values, and their routers create kernel objects for the addresses. The
limits keep one peer from using up the memory or the data path of all others.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from weave_gossip.codec.text import MAX_NICKNAME
from weave_model.text import printable

# A node usually has one underlay address per family.
MAX_ADDRESSES = 8
# This release has one per address family. A later release may have more.
MAX_UNIVERSES = 8
# A release has a few features, each with a short name.
MAX_FEATURES = 256
MAX_FEATURE = 64
# This release uses 8 bytes.
MAX_INSTANCE_BYTES = 64
_ADDRESS_BYTES = (4, 16)


class IdentityMessage(Protocol):
    """The fields that both messages have in common."""

    @property
    def instance(self) -> bytes: ...
    @property
    def features(self) -> Sequence[str]: ...
    @property
    def universes(self) -> Sequence[str]: ...
    @property
    def underlay_addresses(self) -> Sequence[bytes]: ...


def check_identity(message: IdentityMessage) -> None:
    """Checks all limits. Raises ValueError with the wrong value."""
    _check_count(message.underlay_addresses, MAX_ADDRESSES, "underlay addresses")
    _check_count(message.universes, MAX_UNIVERSES, "address ranges")
    _check_count(message.features, MAX_FEATURES, "features")
    for address in message.underlay_addresses:
        if len(address) not in _ADDRESS_BYTES:
            raise ValueError(f"underlay address of {len(address)} bytes, not 4 or 16")
    for feature in message.features:
        if len(feature) > MAX_FEATURE:
            raise ValueError(f"feature {feature[:MAX_FEATURE]!r}... of {len(feature)} characters")
    if len(message.instance) > MAX_INSTANCE_BYTES:
        raise ValueError(
            f"instance of {len(message.instance)} bytes, at most {MAX_INSTANCE_BYTES} are allowed"
        )


def read_universes(message: IdentityMessage) -> tuple[str, ...]:
    """The address ranges as printable text."""
    return tuple(printable(text[:MAX_NICKNAME]) for text in message.universes)


def _check_count(values: Sequence[object], limit: int, what: str) -> None:
    if len(values) > limit:
        raise ValueError(f"{len(values)} {what}, at most {limit} are allowed")
