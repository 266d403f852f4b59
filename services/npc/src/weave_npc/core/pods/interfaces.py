"""The interfaces of this node's pods."""

from __future__ import annotations

from typing import NamedTuple

from weave_model.attachment import AttachmentKey
from weave_model.prefix import Prefix
from weave_policy.facts import Labels, PodKey


class Admitted(NamedTuple):
    """One interface, with all that a restart needs even without the object of its pod."""

    pod: PodKey
    uid: str
    addresses: tuple[Prefix, ...]
    labels: Labels


class Interfaces:
    """An index keeps the cost of a search independent of their number."""

    def __init__(self) -> None:
        self.all: dict[AttachmentKey, Admitted] = {}
        self._index: dict[PodKey | Prefix, dict[AttachmentKey, Admitted]] = {}

    def of(self, *items: PodKey | Prefix) -> dict[AttachmentKey, Admitted]:
        """Those with one of these pods or addresses, in the order of their arrival."""
        return {key: each for item in items for key, each in self._index.get(item, {}).items()}

    def put(self, key: AttachmentKey, admitted: Admitted | None) -> None:
        """Adds, replaces or removes one."""
        items, former = _items(admitted), self.all.pop(key, None)
        for item in _items(former) - items:
            del self._index[item][key]
            if not self._index[item]:
                del self._index[item]
        if admitted is not None:
            self.all[key] = admitted
            for item in items:
                self._index.setdefault(item, {})[key] = admitted


def _items(admitted: Admitted | None) -> set[PodKey | Prefix]:
    return {admitted.pod, *admitted.addresses} if admitted else set()
