"""Values by key that exist only while a task uses them, such as locks."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Generic, TypeVar

K = TypeVar("K")
V = TypeVar("V")


class ValuesInUse(Generic[K, V]):
    """Tasks that use one key at the same time get the same value. Belongs to one event loop."""

    def __init__(self, create: Callable[[K], V]) -> None:
        self._create = create
        self._values: dict[K, V] = {}
        self._users: dict[K, int] = {}

    def __contains__(self, key: K) -> bool:
        """Whether a task uses the value of this key."""
        return key in self._values

    def __iter__(self) -> Iterator[K]:
        """The keys in use."""
        return iter(self._values)

    def get(self, key: K) -> V | None:
        """The value if a task uses it."""
        return self._values.get(key)

    @contextmanager
    def use(self, key: K) -> Iterator[V]:
        """The value of this key. It ends with its last user."""
        if key not in self._values:
            self._values[key] = self._create(key)
            self._users[key] = 0
        self._users[key] += 1
        try:
            yield self._values[key]
        finally:
            self._users[key] -= 1
            if not self._users[key]:
                del self._users[key], self._values[key]
