"""The objects of a fake API server, with their versions, lists and watches."""

from __future__ import annotations

import asyncio
import bisect
import json
from collections.abc import AsyncGenerator, Mapping
from typing import Any

from weave_kubernetes.answers import Object


class ObjectStore:
    """Objects by path. Each change has a version, and watches report it."""

    def __init__(self) -> None:
        self.objects: dict[str, Object] = {}
        self._version = 100
        self._events: list[tuple[int, str, str, Object]] = []
        # By version: the object that this version replaced or deleted.
        self._former: dict[str, Object] = {}
        self._oldest = 0
        self._changed = asyncio.Condition()

    async def put(self, path: str, item: Object) -> Object:
        """Creates or replaces an object, as another client would."""
        self._version += 1
        kind = "MODIFIED" if path in self.objects else "ADDED"
        metadata = {**item.get("metadata", {}), "resourceVersion": str(self._version)}
        metadata.setdefault("name", path.rpartition("/")[2])
        self._former[str(self._version)] = self.objects.get(path, {})
        self.objects[path] = {**item, "metadata": metadata}
        await self._tell(kind, path)
        return self.objects[path]

    async def patch(self, path: str, patch: Object) -> Object:
        """Changes some fields of an object."""
        return await self.put(path, _patched(self.objects[path], patch))

    async def delete(self, path: str) -> None:
        """Deletes an object."""
        self._version += 1
        self._former[str(self._version)] = self.objects[path]
        await self._tell("DELETED", path)
        del self.objects[path]

    async def forget_history(self) -> None:
        """Lets watches from older versions fail with 410."""
        self._oldest = self._version

    def page(self, folder: str, query: Mapping[str, str]) -> Object:
        """A page of a list."""
        selector = query.get("fieldSelector", "")
        found = [
            item
            for path, item in sorted(self.objects.items())
            if _is_below(path, folder) and _is_selected(item, selector)
        ]
        start, limit = int(query.get("continue", "0")), int(query.get("limit", len(found)))
        # The cache of a real server ignores the limit, too.
        if query.get("resourceVersion") == "0":
            limit = len(found)
        metadata = {"resourceVersion": str(self._version)}
        if len(found) > start + limit:
            metadata["continue"] = str(start + limit)
        return {"items": found[start : start + limit], "metadata": metadata}

    async def watch(self, folder: str, query: Mapping[str, str]) -> AsyncGenerator[list[Object]]:
        """The events after a version: those that are present, then new ones as they happen."""
        seen = int(query["resourceVersion"])
        if seen < self._oldest:
            yield [{"type": "ERROR", "object": {"code": 410, "message": "too old"}}]
            return
        selector = query.get("fieldSelector", "")
        position = bisect.bisect_right(self._events, seen, key=lambda event: event[0])
        while True:
            events, position = self._events[position:], len(self._events)
            yield [
                {"type": kind, "object": item}
                for _, happened, path, item in events
                if _is_below(path, folder) and (kind := self._seen_as(happened, item, selector))
            ]
            async with self._changed:
                await self._changed.wait_for(lambda seen=position: len(self._events) > seen)  # type: ignore[misc]

    def _seen_as(self, happened: str, item: Object, selector: str) -> str:
        """The kind of an event for a client with this selector. Empty: the client does not see it.

        If an object no longer matches the selector, this client sees it as deleted.
        """
        kind = happened if _is_selected(item, selector) else "DELETED"
        former = self._former[item["metadata"]["resourceVersion"]]
        is_seen = kind != "DELETED" or (former and _is_selected(former, selector))
        return kind if is_seen else ""

    async def _tell(self, kind: str, path: str) -> None:
        item = json.loads(json.dumps(self.objects[path]))
        item["metadata"]["resourceVersion"] = str(self._version)
        self._events.append((self._version, kind, path, item))
        async with self._changed:
            self._changed.notify_all()


def _is_below(path: str, folder: str) -> bool:
    """Whether a list contains an object. A list without a namespace contains the
    objects of all namespaces."""
    place, _, resource = folder.rpartition("/")
    parts = path.removeprefix(f"{place}/namespaces/").split("/")
    return path.rpartition("/")[0] == folder or (
        path.startswith(f"{place}/namespaces/") and parts[1:-1] == [resource]
    )


def _is_selected(item: Object, selector: str) -> bool:
    """Whether an object matches a field selector."""
    for condition in filter(None, selector.split(",")):
        name, _, value = condition.partition("=")
        found: Any = item
        for part in name.removesuffix("!").split("."):
            found = found.get(part, "") if isinstance(found, dict) else ""
        text = str(found).lower() if isinstance(found, bool) else found or ""
        if (text == value or (value, text) == ("false", "")) is name.endswith("!"):
            return False
    return True


def _patched(present: Object, patch: Object) -> Object:
    """The part of a merge patch that the tests need."""
    merged = dict(present)
    for key, value in patch.items():
        both = isinstance(value, dict) and isinstance(merged.get(key), dict)
        merged[key] = _patched(merged[key], value) if both else value
    return merged
