"""Finds the keys for which two mappings differ."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeVar

K = TypeVar("K")

_MISSING = object()


def replaced(before: Mapping[K, object], after: Mapping[K, object]) -> set[K]:
    """The keys that only one of the mappings has, and those whose value is another object."""
    if before is after:
        return set()
    found = {key for key, value in after.items() if before.get(key, _MISSING) is not value}
    return found | (before.keys() - after.keys())


def changed(before: Mapping[K, object], after: Mapping[K, object]) -> set[K]:
    """The keys that only one of the mappings has, and those whose values are not equal."""
    return {k for k in replaced(before, after) if before.get(k, _MISSING) != after.get(k, _MISSING)}
