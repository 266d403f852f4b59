"""Makes equal parts of policies one object: many policies name the same labels and ports."""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from typing import TypeVar

from weave_policy.labels import PACKED_ABOVE, PackedLabels

T = TypeVar("T", bound=Hashable)

_KNOWN_PARTS = 8192
_KNOWN_LABELS = 16384
_ALWAYS_KEPT = 128
_known: dict[Hashable, Hashable] = {}
_labels: dict[tuple[tuple[str, str], ...], Mapping[str, str]] = {}


def shared(part: T) -> T:
    """The same value, as the object that others have already. It must never change."""
    if len(_known) >= _KNOWN_PARTS:
        _known.clear()
    return _known.setdefault(part, part)  # type: ignore[return-value]


def shared_labels(pairs: tuple[tuple[str, str], ...]) -> Mapping[str, str]:
    """The same for the labels of a pod."""
    if len(pairs) > PACKED_ABOVE:
        return PackedLabels(dict(pairs))
    if len(_labels) >= _KNOWN_LABELS:
        _labels.clear()
    return _labels.setdefault(pairs, dict(pairs))


def trim(users: int) -> None:
    """Clears a table that is far larger than `users`, the number of pods and groups."""
    for table in (_known, _labels):
        if len(table) > _ALWAYS_KEPT + 4 * users:
            table.clear()
