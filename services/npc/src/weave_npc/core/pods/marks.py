"""What a restart must know, so that it accepts nothing older than what was in force."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from weave_model.prefix import Prefix

Addresses = tuple[Prefix, ...]
# Incarnation and version of a document in gossip.
Stamp = tuple[int, int]
# By namespace, name and uid: addresses that pods lost at a DEL, and that their status may show.
Lost = Mapping[tuple[str, str, str], Addresses]
NOTHING: Lost = MappingProxyType({})


class Mark(NamedTuple):
    """Of a node, or of a peer. Versions are resource versions of the API server."""

    # The pods in force are of this version.
    version: int = 0
    lost: Lost = NOTHING
    # The document that has the pods in force, although its version is lower.
    agreed: Stamp = (0, 0)
    # At this version, a status had an address that the node's document gave to another pod.
    contradicted: int = 0
    # Only of a peer: its newest document.
    newest: Stamp = (0, 0)


_EMPTY = Mark()


class Marks:
    """By the name of a node or peer. Store the changes before the kernel gets their pods."""

    def __init__(self, stored: Mapping[str, Mark]) -> None:
        self.all = dict(stored)
        self._changed: dict[str, Mark] = {}

    def __getitem__(self, name: str) -> Mark:
        return self.all.get(name, _EMPTY)

    def __setitem__(self, name: str, mark: Mark) -> None:
        if mark != self[name]:
            self.all[name] = self._changed[name] = mark
            if mark == _EMPTY:
                del self.all[name]

    def lose(self, name: str, more: Lost) -> bool:
        """Adds losses. Returns whether one is new."""
        self[name] = (before := self[name])._replace(lost=joined(before.lost, more))
        return self[name] != before

    def keep_only(self, names: set[str]) -> None:
        """Drops those of nodes and peers that are gone."""
        for name in self.all.keys() - names:
            self[name] = _EMPTY

    def take_changes(self) -> dict[str, Mark]:
        """Those that have changed since the last call. A dropped one is empty."""
        changed, self._changed = self._changed, {}
        return changed


def without(addresses: Addresses, others: Addresses) -> Addresses:
    """Those that are not among the others."""
    return tuple(each for each in addresses if each not in others) if others else addresses


def joined(lost: Lost, more: Lost) -> Lost:
    """The losses of both."""
    both = ((key, (*lost.get(key, ()), *each)) for key, each in more.items() if each)
    return {**lost, **{key: tuple(dict.fromkeys(each)) for key, each in both}}
