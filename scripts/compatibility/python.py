"""Compares public Python names and their signatures. Services and the lab are internal."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import griffe

_PACKAGES = ("libs/client/src/weave_client", "proto/src/weave")


def breaks(old: Path, new: Path) -> Iterator[str]:
    """One line for each name that is gone, or cannot be called as before."""
    for package in _PACKAGES:
        before, now = _load(old / package), _load(new / package)
        for change in griffe.find_breaking_changes(before, now):
            # A constant, such as the list of services, may get another value.
            if change.kind is not griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE:
                part = change.old_value or change.new_value
                parameter = f"({part.name})" if isinstance(part, griffe.Parameter) else ""
                yield f"{change.obj.path}{parameter}: {change.kind.value.lower()}"
        # griffe does not compare this.
        was_async = dict(_functions(before))
        for name, is_async in _functions(now):
            if was_async.get(name, is_async) != is_async:
                yield f"{name}: `async` was {'added' if is_async else 'removed'}"


def _load(package: Path) -> griffe.Object | griffe.Alias:
    return griffe.load(package.name, search_paths=[package.parent], allow_inspection=False)


def _functions(parent: griffe.Object | griffe.Alias) -> Iterator[tuple[str, bool]]:
    for member in parent.members.values():
        if not member.is_alias and member.is_public:
            if member.is_function:
                yield member.path, "async" in member.labels
            else:
                yield from _functions(member)
