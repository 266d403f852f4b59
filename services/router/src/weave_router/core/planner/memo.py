"""Keeps the objects that the last plan made for each peer. The next plan makes only those again
whose inputs have changed. With an empty memo it makes all of them, and has the same result.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Any, Generic, TypeVar

from weave_model.peer import PeerName
from weave_router.core.changes.keys import changed

V = TypeVar("V")
T = TypeVar("T", bound=Hashable)
R = TypeVar("R")
ByPeer = Sequence[Mapping[PeerName, object]]


class _Union(Generic[T]):
    """The union of what `make` returns for each peer."""

    def __init__(self, make: Callable[..., Iterable[T]], shared: tuple[object, ...]) -> None:
        self.make, self.shared = make, shared
        self._values: ByPeer = ()
        # How many times each object was made.
        self._counts: dict[T, int] = {}
        self._objects = frozenset[T]()

    def of(self, values: ByPeer) -> frozenset[T]:
        before, self._values = self._values or [{}] * len(values), values
        names = set[PeerName]().union(*map(changed, before, values, strict=False))
        for name in names:
            self._count(name, values, 1)
            self._count(name, before, -1)
        if names:
            self._objects = frozenset(self._counts)
        return self._objects

    def _count(self, name: PeerName, values: ByPeer, step: int) -> None:
        if name not in values[0]:
            return
        for each in self.make(name, *(of.get(name) for of in values), *self.shared):
            self._counts[each] = count = self._counts.get(each, 0) + step
            if not count:
                del self._counts[each]


class Memo:
    """Arguments must not be changed later. Not safe for two threads at once."""

    def __init__(self) -> None:
        self._unions: dict[Hashable, _Union[Any]] = {}
        self._results: dict[Hashable, tuple[object, Any]] = {}

    def union(
        self, make: Callable[..., Iterable[T]], values: ByPeer, *shared: object
    ) -> frozenset[T]:
        """All objects of `make(peer, *its values, *shared)`, for the peers of the first mapping.
        A missing value is None. `make` depends on its arguments alone."""
        # If `make` raises an error, the half-changed union is gone.
        union = self._unions.pop(make, None)
        if union is None or union.shared != shared:
            union = _Union(make, shared)
        objects: frozenset[T] = union.of(values)
        self._unions[make] = union
        return objects

    def latest(self, topic: Hashable, make: Callable[[V], R], value: V) -> R:
        """`make(value)`, which is only called if the topic had another value the last time."""
        known = self._results.get(topic)
        result: R = known[1] if known is not None and known[0] == value else make(value)
        self._results[topic] = value, result
        return result
