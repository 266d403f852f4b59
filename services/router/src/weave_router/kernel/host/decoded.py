"""Spares the decoding of messages that the last dump had, too. With thousands of peers, that would
be most of the work of a comparison."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Generic, TypeVar

from weave_netlink.wire import Message

T = TypeVar("T")


class Decoded(Generic[T]):
    """The objects of the last dump of one kind. Only those whose `link` still exists are used
    again. Not safe for two threads at once."""

    def __init__(
        self,
        decode: Callable[[Message, Mapping[int, str]], T | None],
        essence: Callable[[bytes], bytes] = bytes,
    ) -> None:
        """`decode` takes the names of the devices by index. `essence` returns the part of a payload
        that it depends on."""
        self._decode = decode
        self._essence = essence
        self._names: Mapping[int, str] = {}
        self._objects: dict[bytes, T] = {}

    def read(self, messages: Iterable[Message], names: Mapping[int, str]) -> list[T]:
        """The objects of a whole dump. A message for which `decode` returns None has none."""
        is_renamed = any(names.get(index, name) != name for index, name in self._names.items())
        before, objects, links = {} if is_renamed else self._objects, {}, set(names.values())
        for message in messages:
            key = self._essence(message.payload)
            found = before.get(key)
            if getattr(found, "link", None) not in links:
                found = self._decode(message, names)
            if found is not None:
                objects[key] = found
        self._names, self._objects = names, objects
        return list(objects.values())
