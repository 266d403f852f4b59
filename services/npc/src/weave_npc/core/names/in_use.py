"""Decides which names to ask for, so that an address stays open for a client that keeps it.

A lookup is *stale* from the end of its TTL until it expires. Its address is *in use* if a pod that
may reach the name has an open connection to it, or has begun one since the last look. Then npc asks
the trusted resolvers. An answer that still has the address counts like one for that pod.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from weave_model.prefix import Prefix
from weave_npc.core.names.lookups import Lookup, Lookups
from weave_policy.policy import Names

# So long npc goes on asking if no resolver answers. The address closes in the meantime.
PATIENCE_S = 600.0
# A server of a CDN can have thousands of names, and one is enough to keep it open.
_NAMES_PER_LIST = 3
_REMEMBERED = 1000


class Use(NamedTuple):
    """Connections from a pod to an address. `handles` tell them from later ones."""

    pod: Prefix
    address: Prefix
    is_open: bool
    handles: Collection[bytes]


class InUse:
    """Each round calls `stale`, then `wanted`, and `settle` for each result."""

    def __init__(self, lookups: Lookups, grace_s: float) -> None:
        self._lookups = lookups
        self._grace_s = grace_s
        # For each address of a stale lookup, the connections of the last look.
        self._seen: dict[Prefix, set[bytes]] = {}
        # With the time of the first question.
        self.unanswered: dict[Lookup, float] = {}
        # The latest names that have lost an address in use.
        self.lost: dict[tuple[str, Prefix], None] = {}

    def stale(self, now_s: float) -> set[Prefix]:
        """The addresses whose connections matter."""
        latest_s = now_s + self._grace_s
        return {each.address for each, until_s in self._lookups.times() if until_s <= latest_s}

    def resume(self, now_s: float) -> None:
        """The looks of the former process are lost, so each known connection counts as new."""
        self._seen = {address: set() for address in self.stale(now_s)}

    def wanted(self, stale: Collection[Prefix], uses: Iterable[Use], now_s: float) -> list[Lookup]:
        """What to confirm. Pods take turns, so one with many names holds up no other."""
        before, self._seen = self._seen, {address: set() for address in stale}
        users: dict[tuple[Prefix, Prefix], None] = {}
        for pod, address, is_open, handles in uses:
            self._seen[address].update(handles)
            if is_open or (address in before and not before[address].issuperset(handles)):
                users[pod, address] = None
        self.unanswered = {
            lookup: since_s
            for lookup, since_s in self.unanswered.items()
            if now_s - since_s < PATIENCE_S and self._lookups.asker(lookup.pod)
        }
        found = (lookup for each in users for lookup in self._doubted(*each, now_s))
        by_pod: defaultdict[Prefix, list[Lookup]] = defaultdict(list)
        for lookup in dict.fromkeys((*found, *self.unanswered)):
            by_pod[lookup.pod].append(lookup)
        turns = itertools.zip_longest(*by_pod.values())
        return [lookup for turn in turns for lookup in turn if lookup]

    def settle(self, lookup: Lookup, until_s: float | None) -> None:
        """A resolver has answered. `until_s` is None if the name does not have the address."""
        pod, name, address = lookup
        self.unanswered.pop(lookup, None)
        self.lost.pop((name, address), None)
        if until_s is not None:
            self._lookups.learn(pod, name, {address: until_s})
            return
        self.lost[name, address] = None
        if len(self.lost) > _REMEMBERED:
            del self.lost[next(iter(self.lost))]

    def miss(self, lookup: Lookup, now_s: float) -> None:
        """No resolver has answered."""
        self.unanswered.setdefault(lookup, now_s)

    def _doubted(self, pod: Prefix, address: Prefix, now_s: float) -> Iterator[Lookup]:
        if (asker := self._lookups.asker(pod)) is None:
            return
        own, found = asker.addresses[0], self._lookups.times_at(address)
        found.sort(key=lambda each: each[0].pod != own)
        for names in asker.lists:
            yield from (Lookup(own, name, address) for name in self._names(names, found, now_s))

    def _names(self, names: Names, found: list[tuple[Lookup, float]], now_s: float) -> list[str]:
        """None if a lookup within its TTL opens the address for this list."""
        listed = [(each.name, until_s) for each, until_s in found if names.matches(each.name)]
        if any(until_s > now_s + self._grace_s for _, until_s in listed):
            return []
        return list(dict(listed))[:_NAMES_PER_LIST]
