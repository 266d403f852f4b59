"""Keeps a copy of some objects of the API server up to date."""

from __future__ import annotations

import random
from collections.abc import Callable, Collection
from typing import Generic, TypeVar

from weave_kubernetes.answers import Object, Page, WatchEvent, event_of, page_of
from weave_kubernetes.api import ApiClient
from weave_kubernetes.follower import Follower

T = TypeVar("T")


class Mirror(Generic[T]):
    """The parsed objects by name.

    `changed` gets all of them after each change. `away` is called when the API server could not be
    reached. `listing` is called before the objects of a new list count. `changed_one` takes the
    events instead of `changed`: a name with its object, or with None after a deletion.
    """

    def __init__(
        self,
        api: ApiClient,
        path: str,
        parse: Callable[[Object], T],
        changed: Callable[[dict[str, T]], None],
        rng: random.Random,
        away: Callable[[], None] = lambda: None,
        *,
        listing: Callable[[], None] = lambda: None,
        changed_one: Callable[[str, T | None], None] | None = None,
    ) -> None:
        self._changed_one = changed_one or (lambda *_: changed(self._objects))
        self._parse = parse
        self._changed = changed
        self._away = away
        self._listing = listing
        self._objects: dict[str, T] = {}
        self._follower: Follower[tuple[str, T]] = Follower(api, path, self, self, rng)

    async def read_list(self) -> None:
        """See `Follower`."""
        await self._follower.read_list()

    async def run(self, *, until: Collection[int] = ()) -> None:
        """See `Follower`."""
        await self._follower.run(until=until)

    def page(self, text: bytes) -> Page[tuple[str, T]]:
        """See `Codec`."""
        return page_of(text, self._named)

    def event(self, line: bytes) -> WatchEvent[tuple[str, T]]:
        """See `Codec`."""
        event = event_of(line)
        if event.kind in ("ADDED", "MODIFIED"):
            return WatchEvent(event.kind, event.version, self._named(event.item))
        # A deleted object needs only its name, and a bookmark has no object.
        name = str(event.item["metadata"].get("name", ""))
        return WatchEvent(event.kind, event.version, (name, None))  # type: ignore[arg-type]

    def listed(self, items: list[tuple[str, T]]) -> None:
        """See `Listener`."""
        self._listing()
        self._objects = dict(items)
        self._changed(self._objects)

    def changed(self, event: WatchEvent[tuple[str, T]]) -> None:
        """See `Listener`."""
        name, parsed = event.item
        if event.kind == "DELETED":
            self._objects.pop(name, None)
        elif event.kind not in ("ADDED", "MODIFIED") or (
            name in self._objects and self._objects[name] == parsed
        ):
            return
        else:
            self._objects[name] = parsed
        self._changed_one(name, self._objects.get(name))

    def away(self) -> None:
        """See `Listener`."""
        self._away()

    def _named(self, item: Object) -> tuple[str, T]:
        return str(item["metadata"]["name"]), self._parse(item)
