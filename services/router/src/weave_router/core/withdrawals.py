"""Finds the addresses that have lost the pod which npc's table takes them for. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_model.prefix import Prefix


class Listing(NamedTuple):
    """What a node says about its pods. `pods` has something that tells them apart, by address."""

    pods: Mapping[Prefix, Hashable]
    # It leaves no pod out.
    is_whole: bool


class Withdrawals:
    """This state lasts until npc is back. An address stays withdrawn, whoever gets it next."""

    def __init__(self, known: Iterable[Prefix]) -> None:
        """`known`: the addresses of pods in the table."""
        self._pods: dict[Prefix, Hashable] = dict.fromkeys(known)
        self.withdrawn: set[Prefix] = set()

    def by_owner(
        self, owner_of: Callable[[Prefix], PeerName | None]
    ) -> dict[PeerName, set[Prefix]]:
        """The addresses that are not withdrawn, by the only peer that may speak about them."""
        found: dict[PeerName, set[Prefix]] = {}
        for address in self._pods:
            if owner := owner_of(address):
                found.setdefault(owner, set()).add(address)
        return found

    def hear(self, addresses: Iterable[Prefix], listing: Listing) -> None:
        """Takes the listing of the peer that owns these addresses."""
        for address in filter(self._pods.__contains__, addresses):
            before, now = self._pods[address], listing.pods.get(address)
            if listing.is_whole if now is None else before not in (None, now):
                del self._pods[address]
                self.withdrawn.add(address)
            elif now is not None:
                self._pods[address] = now
