"""Remembers the addresses that the pods of this node got for domain names.

A lookup is *allowed* if an enforced policy of its pod lists the name. Until it expires, it opens
its address for all pods of the node whose policies list the name. Other lookups only give
connections a name. An expired lookup opens nothing. It stays while a connection uses its address,
so that the connection can be judged again.

Each pod has limits of its own, one for allowed lookups and one for the others. At a limit, the pod
loses its oldest lookup, but not one that a connection still needs. At the limit of the node, the
pod with the most lookups does.
"""

from __future__ import annotations

import enum
import itertools
from collections import Counter, OrderedDict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from weave_model.prefix import Family, Prefix
from weave_policy.policy import Names

# Has the allowed lookups of unknown pods, and of those that have left.
# Their neighbours may use the addresses.
DELETED_PODS = Prefix.host(Family.IPV4, 0)
_EXPIRED = float("-inf")
# Bounds the work of one eviction.
_MOST_SPARED = 100
_MOST_CLOSED = 4000
# nft takes comments of 128 characters.
_NAME_CHARACTERS = 120


class Lookup(NamedTuple):
    """One address of an answer. `pod` is the pod's first address, and `name` is its question."""

    pod: Prefix
    name: str
    address: Prefix


def shortened(lookup: Lookup) -> Lookup:
    """The lookup as the kernel has it. The end of a long name still fits most wildcards."""
    if len(lookup.name) <= _NAME_CHARACTERS:
        return lookup
    return lookup._replace(name=f"~{lookup.name[1 - _NAME_CHARACTERS :]}")


class Allowed(NamedTuple):
    """An allowed lookup. It is open until it expires."""

    lookup: Lookup
    is_open: bool


class Asker(NamedTuple):
    """A pod whose answers are read, with the lists of its enforced policies."""

    addresses: tuple[Prefix, ...]
    lists: frozenset[Names] = frozenset()

    def may_reach(self, name: str) -> bool:
        """Whether one of the lists has the name."""
        return any(each.matches(name) for each in self.lists)


class Limit(enum.StrEnum):
    """What there can be too many of."""

    NAMES = "names"
    ADDRESSES = "addresses"
    NODE_ADDRESSES = "node-addresses"
    ANSWERS = "answers"


@dataclass(frozen=True, slots=True)
class Limits:
    """The most names and addresses of a pod, and of the node. An address counts for each name."""

    names: int = 1000
    addresses: int = 5000
    node_addresses: int = 30_000


class _Book:
    """Lookups of one pod with the times when they expire, the oldest first."""

    def __init__(self, *, is_allowed: bool) -> None:
        self.is_allowed = is_allowed
        self.until_s: OrderedDict[Lookup, float] = OrderedDict()
        self.names: Counter[str] = Counter()
        # Those that a connection has used after they expired.
        self.in_use: set[Lookup] = set()


class Lookups:
    """All lookups of the node. A pod is named by any of its addresses."""

    def __init__(self, limits: Limits | None = None) -> None:
        self.limits = limits or Limits()
        # Allowed addresses that a limit closed before their time.
        self.evicted: Counter[Limit] = Counter()
        self._askers: dict[Prefix, Asker] = {}
        self._serials: dict[Prefix, int] = {}
        self._numbers = itertools.count()
        self._books: dict[tuple[Prefix, bool], _Book] = {}
        # The newest comes last.
        self._at: dict[Prefix, dict[Lookup, _Book]] = {}
        self._count = 0
        # For each changed lookup, what the last `take_changes` left.
        self._before: dict[Lookup, Allowed | None] = {}
        self._new_times: dict[Lookup, float] = {}
        # The latest allowed lookups that have expired, with their times.
        self.closed: dict[Lookup, float] = {}

    def __len__(self) -> int:
        return self._count

    def asker(self, pod: Prefix) -> Asker | None:
        """The pod with this address, if its answers are read."""
        return self._askers.get(pod)

    @property
    def askers(self) -> Mapping[Prefix, Asker]:
        """All pods whose answers are read, by each of their addresses."""
        return self._askers

    def serial(self, first_address: Prefix) -> int:
        """A number that changes if the answers of a pod were not read for a while."""
        return self._serials[first_address]

    def names_of(self, pod: Prefix, address: Prefix) -> list[str]:
        """The names for which a pod got an address, the newest first. Expired ones are included."""
        asker = self._askers.get(pod)
        found = reversed(self._at.get(address, {}))
        return [each.name for each in found if asker and each.pod == asker.addresses[0]]

    def addresses_of(self, names: Names) -> set[Prefix]:
        """The addresses that are open for a list of names."""
        found = (lookup for lookup, is_open in self.allowed() if is_open)
        return {each.address for each in found if names.matches(each.name)}

    def allows(
        self, names: Names, pod: Prefix, address: Prefix, *, is_running: bool = False
    ) -> bool:
        """Whether a rule with these names is about a connection from a pod to an address.

        The pod's own lookups always count, so this also answers for a policy that is not enforced.
        """
        return any(map(names.matches, self.names_for(pod, address, is_running=is_running)))

    def names_for(self, pod: Prefix, address: Prefix, *, is_running: bool = False) -> Iterator[str]:
        """The names by which a rule can allow such a connection, the newest first."""
        asker = self._askers.get(pod)
        return (
            lookup.name
            for lookup, book in reversed(self._at.get(address, {}).items())
            if (book.is_allowed or (asker is not None and lookup.pod == asker.addresses[0]))
            and (is_running or book.until_s[lookup] != _EXPIRED)
        )

    def answers_of(self, pod: Prefix, name: str) -> list[Prefix]:
        """The addresses that a pod got for a name, without the expired ones."""
        asker = self._askers.get(pod)
        found = self.lookups_of(asker.addresses[0]) if asker else ()
        return [each.address for each, s in found if each.name == name and s != _EXPIRED]

    def is_open(self, asker: Asker, name: str, address: Prefix) -> bool:
        """Whether a lookup of an allowed name would open nothing that is not open."""
        found = self._at.get(address, {})
        own = self._state(Lookup(asker.addresses[0], name, address))
        return (own is not None and own.is_open) or all(
            any(
                book.is_allowed and book.until_s[each] != _EXPIRED and names.matches(each.name)
                for each, book in found.items()
            )
            for names in asker.lists
            if names.matches(name)
        )

    def allowed(self) -> Iterator[Allowed]:
        """All allowed lookups."""
        for book in self._books.values():
            if book.is_allowed:
                yield from (Allowed(each, s != _EXPIRED) for each, s in book.until_s.items())

    def times(self) -> Iterator[tuple[Lookup, float]]:
        """The open lookups, each with the time when it expires."""
        for book in self._books.values():
            if book.is_allowed:
                yield from (each for each in book.until_s.items() if each[1] != _EXPIRED)

    def times_at(self, address: Prefix) -> list[tuple[Lookup, float]]:
        """The same for one address, the newest first."""
        found = reversed(self._at.get(address, {}).items())
        times = ((each, book.until_s[each]) for each, book in found if book.is_allowed)
        return [each for each in times if each[1] != _EXPIRED]

    def take_times(self) -> dict[Lookup, float]:
        """Those of `times` that are new since the last call."""
        taken, self._new_times = self._new_times, {}
        return taken

    def expired(self) -> set[Lookup]:
        """The lookups that wait for `sweep`."""
        books = self._books.values()
        return {each for book in books for each, s in book.until_s.items() if s == _EXPIRED}

    def put_asker(self, asker: Asker) -> None:
        """Adds a pod, or replaces its lists. Its earlier lookups count for the new lists."""
        self._askers |= dict.fromkeys(asker.addresses, asker)
        self._serials.setdefault(asker.addresses[0], next(self._numbers))
        moving = [
            (lookup, until_s)
            for lookup, until_s in self.lookups_of(asker.addresses[0])
            if asker.may_reach(lookup.name) != self._at[lookup.address][lookup].is_allowed
        ]
        # First, so that none of them counts against a limit where it does not stay.
        for lookup, _ in moving:
            self._remove(lookup)
        for lookup, until_s in moving:
            self._put(lookup, until_s, is_allowed=asker.may_reach(lookup.name))

    def remove_asker(self, asker: Asker) -> None:
        """Forgets a pod. What it opened stays open until it expires."""
        for address in asker.addresses:
            self._askers.pop(address, None)
            self._serials.pop(address, None)
        found = self.lookups_of(asker.addresses[0])
        allowed = [(each, s) for each, s in found if self._at[each.address][each].is_allowed]
        for lookup, _ in found:
            self._remove(lookup)
        for lookup, until_s in allowed:
            self._put(lookup._replace(pod=DELETED_PODS), until_s, is_allowed=True)

    def learn(self, pod: Prefix, name: str, until_s: Mapping[Prefix, float]) -> int:
        """Takes the addresses of an answer, each with the time when it expires.

        `name` is in lower case and has no final dot. A pod that is not an asker learns nothing.
        Returns how many lookups are new.
        """
        if (asker := self._askers.get(pod)) is None:
            return 0
        is_allowed, new = asker.may_reach(name), 0
        for address, each_s in until_s.items():
            lookup = Lookup(asker.addresses[0], name, address)
            new += lookup not in self._at.get(address, ())
            self._put(lookup, each_s, is_allowed=is_allowed)
        return new

    def adopt(self, found: Iterable[Allowed], until_s: float) -> None:
        """Takes the lookups of an earlier run. The open ones expire at this time."""
        for lookup, is_open in found:
            self._put(lookup, until_s if is_open else _EXPIRED, is_allowed=True)

    def resume(
        self,
        found: Collection[Allowed],
        times: Mapping[Lookup, float],
        now_s: float,
        unknown_s: float,
    ) -> None:
        """Takes the lookups in the kernel, and the `times` that an earlier run has noted. These
        also outlast a loss of the table. A lookup without a time lasts for `unknown_s`."""
        noted = {shortened(lookup): lookup for lookup in times}
        for lookup, is_open in found:
            whole = noted.pop(lookup, lookup) if is_open else noted.get(lookup, lookup)
            self.adopt([Allowed(whole, is_open)], times.get(whole, now_s + unknown_s))
        for lookup in sorted(noted.values(), key=times.__getitem__):
            if times[lookup] <= now_s:
                self._note_closed(lookup, times[lookup])
            elif not found:
                # Otherwise a limit has closed it.
                self._put(lookup, times[lookup], is_allowed=True)

    def shorten(self, latest_s: float) -> None:
        """No open lookup lasts beyond this time, unless it is confirmed."""
        for lookup, until_s in list(self.times()):
            book = self._at[lookup.address][lookup]
            book.until_s[lookup] = min(until_s, latest_s)
            self._note_time(lookup, book)

    def expire(self, now_s: float) -> None:
        """Closes the addresses whose time is over."""
        for book in self._books.values():
            for lookup in [each for each, s in book.until_s.items() if _EXPIRED < s <= now_s]:
                self._note(lookup)
                if book.is_allowed:
                    self._note_closed(lookup, book.until_s[lookup])
                book.until_s[lookup] = _EXPIRED

    def sweep(self, expired: Iterable[Lookup], in_use: Collection[Prefix]) -> None:
        """Forgets those of these lookups that are still expired, unless their address is in use."""
        for lookup in expired:
            book = self._at.get(lookup.address, {}).get(lookup)
            if book is not None and book.until_s[lookup] == _EXPIRED:
                if lookup.address in in_use:
                    book.in_use.add(lookup)
                else:
                    self._remove(lookup)

    def clear(self) -> None:
        """Forgets all lookups."""
        for lookup in [each for book in self._books.values() for each in book.until_s]:
            self._remove(lookup)
        self.closed.clear()

    @property
    def has_changes(self) -> bool:
        """Whether `take_changes` may return something."""
        return bool(self._before)

    def take_changes(self) -> list[tuple[Allowed | None, Allowed | None]]:
        """Each allowed lookup that has changed since the last call, as it was and as it is."""
        before, self._before = self._before, {}
        pairs = ((was, self._state(lookup)) for lookup, was in before.items())
        return [(was, now) for was, now in pairs if was != now]

    def lookups_of(self, pod: Prefix) -> list[tuple[Lookup, float]]:
        """Those of the pod with this first address, each with the time when it expires."""
        books = (self._books.get((pod, is_allowed)) for is_allowed in (True, False))
        return [each for book in books if book is not None for each in book.until_s.items()]

    def _put(self, lookup: Lookup, until_s: float, *, is_allowed: bool) -> None:
        book = self._at.get(lookup.address, {}).get(lookup)
        if book is not None and book.is_allowed is is_allowed:
            if is_allowed and book.until_s[lookup] == _EXPIRED:
                self._note(lookup)
            # The pod may still use an earlier answer with a longer TTL.
            book.until_s[lookup] = max(book.until_s[lookup], until_s)
            self._note_time(lookup, book)
            book.until_s.move_to_end(lookup)
            same = self._at[lookup.address]
            same[lookup] = same.pop(lookup)
            return
        self._remove(lookup)
        if is_allowed:
            self._note(lookup)
        book = self._books.get((lookup.pod, is_allowed))
        if book is None:
            book = self._books[lookup.pod, is_allowed] = _Book(is_allowed=is_allowed)
        book.until_s[lookup] = until_s
        self._note_time(lookup, book)
        book.names[lookup.name] += 1
        self._at.setdefault(lookup.address, {})[lookup] = book
        self._count += 1
        while len(book.names) > self.limits.names:
            self._evict(book, Limit.NAMES)
        if len(book.until_s) > self.limits.addresses:
            self._evict(book, Limit.ADDRESSES)
        if self._count > self.limits.node_addresses:
            largest = max(self._books.values(), key=lambda each: len(each.until_s))
            self._evict(largest, Limit.NODE_ADDRESSES)

    def _evict(self, book: _Book, limit: Limit) -> None:
        # The newest lookup never comes to the front.
        for _ in range(min(len(book.until_s) - 2, _MOST_SPARED)):
            if (oldest := next(iter(book.until_s))) not in book.in_use:
                break
            book.until_s.move_to_end(oldest)
        lookup, until_s = next(iter(book.until_s.items()))
        is_needed = until_s != _EXPIRED or lookup in book.in_use
        if book.is_allowed and is_needed and lookup.pod != DELETED_PODS:
            self.evicted[limit] += 1
        self._remove(lookup)

    def _remove(self, lookup: Lookup) -> None:
        book = self._at.get(lookup.address, {}).get(lookup)
        if book is None:
            return
        self._note(lookup)
        del book.until_s[lookup], self._at[lookup.address][lookup]
        book.in_use.discard(lookup)
        self._new_times.pop(lookup, None)
        self._count -= 1
        book.names[lookup.name] -= 1
        if not book.names[lookup.name]:
            del book.names[lookup.name]
        if not self._at[lookup.address]:
            del self._at[lookup.address]
        if not book.until_s:
            del self._books[lookup.pod, book.is_allowed]

    def _note_time(self, lookup: Lookup, book: _Book) -> None:
        if book.is_allowed and book.until_s[lookup] != _EXPIRED:
            self._new_times[lookup] = book.until_s[lookup]

    def _note_closed(self, lookup: Lookup, until_s: float) -> None:
        self.closed.pop(lookup, None)
        self.closed[lookup] = until_s
        if len(self.closed) > _MOST_CLOSED:
            del self.closed[next(iter(self.closed))]

    def _note(self, lookup: Lookup) -> None:
        """Call it before a lookup changes."""
        state = self._state(lookup)
        is_other = state is None and lookup in self._at.get(lookup.address, ())
        if not is_other:
            self._before.setdefault(lookup, state)

    def _state(self, lookup: Lookup) -> Allowed | None:
        book = self._at.get(lookup.address, {}).get(lookup)
        if book is None or not book.is_allowed:
            return None
        return Allowed(lookup, book.until_s[lookup] != _EXPIRED)
