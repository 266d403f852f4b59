"""Follows all objects of a kind: reads the list, then watches for changes.

A broken watch continues from its version. Lists are consistent reads, because an older state could
bring back a deleted policy, or make a new Node look deleted. The pods of one node come
from the server's cache, as those of the kubelet do, and the watch then catches up.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Collection
from contextlib import aclosing
from typing import Generic, Protocol, TypeVar

from weave_kubernetes.answers import ApiAway, ApiRefused, Page, WatchEvent
from weave_kubernetes.api import ApiClient
from weave_kubernetes.pauses import Pauses
from weave_runtime.network.http_client import HttpError
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

# After an outage of the API server all agents reconnect. Random waits spread them over this time.
FIRST_RETRY_S = 1.0
LONGEST_RETRY_S = 30.0
# A watch that lasted so long was not a failure. Some proxies end each watch at once, and a request
# to a server that hangs takes 20 s.
STEADY_S = 30.0
_NOT_FOUND, _GONE = 404, 410
# A server whose cache is behind says so, with the status 504.
_TOO_LARGE = "Too large resource version"

T = TypeVar("T")


class Codec(Protocol[T]):
    """Reads objects from JSON. Both methods raise HttpError for invalid data."""

    def page(self, text: bytes) -> Page[T]:
        """A page of a list."""
        ...

    def event(self, line: bytes) -> WatchEvent[T]:
        """An event. Raises ApiRefused for an error of the server."""
        ...


class Listener(Protocol[T]):
    """Learns of all changes of the objects."""

    def listed(self, items: list[T]) -> None:
        """Takes all objects: at the start, and again whenever events may have been lost."""

    def changed(self, event: WatchEvent[T]) -> None:
        """Takes a later event."""

    def away(self) -> None:
        """The server could not be reached."""


class Follower(Generic[T]):
    """Tells a listener about all changes of the objects."""

    def __init__(
        self,
        api: ApiClient,
        path: str,
        codec: Codec[T],
        listener: Listener[T],
        rng: random.Random,
        after: int = 0,
    ) -> None:
        """`after`: the first list is not older than this version, unless etcd was restored."""
        self._api = api
        self._path = path
        self._codec = codec
        self._listener = listener
        # The listener has seen all events up to this one.
        self._version = str(after or "")
        self._backoff = Pauses(FIRST_RETRY_S, LONGEST_RETRY_S, rng)
        self._must_list = True
        self._was_away = False
        # Once for each outage. Watches that open and break at once must not wake each other.
        self._may_wake = True
        self._following = Retried("follow the API server")

    @property
    def version(self) -> int:
        """The listener has seen everything that happened up to it."""
        return int(self._version or 0)

    async def run(self, *, until: Collection[int] = ()) -> None:
        """Follows until cancelled. Continues after outages of the API server.

        It returns at a refusal with a status in `until`, such as 404 for a kind without a CRD.
        """
        with self._following:
            await self._run(until=until)

    async def _run(self, *, until: Collection[int]) -> None:
        while True:
            resumes = self._was_away and not self._must_list
            try:
                await self._follow()
            except (ApiAway, ApiRefused) as error:
                status = error.status if isinstance(error, ApiRefused) else None
                if status in (_GONE, _NOT_FOUND, *until) or _TOO_LARGE in str(error):
                    self._must_list = True
                if status in until:
                    return
                self._failed(error)
                if status is None:
                    self._was_away = True
                    self._listener.away()
                if status != _GONE:
                    # No event arrives during the pause. The first pause is too short to count.
                    self._following.failed(error, is_lasting=True)
                elif resumes:
                    # The usual answer of a restarted server. The last pause has spread the nodes.
                    continue
            await self._pause()

    async def read_list(self) -> None:
        """Gives all objects to the listener. `run` continues from there.

        Raises ApiAway and ApiRefused.
        """
        items, self._version = await self._list()
        self._must_list = False
        self._listener.listed(items)

    async def _list(self) -> tuple[list[T], str]:
        if "spec.nodeName" in self._path:
            items, version = await self._api.pages(self._path, self._codec.page, may_be_stale=True)
            # A cache that lags would bring back labels that the listener has seen removed.
            if not self._is_past(version) or await self._has_gone_back():
                return items, version
        return await self._api.pages(self._path, self._codec.page)

    async def _follow(self) -> None:
        """Watches until a request fails."""
        if self._must_list or (self._was_away and await self._has_gone_back()):
            await self.read_list()
        self._was_away = False
        loop = asyncio.get_running_loop()
        while True:
            begun = loop.time()
            try:
                await self._watch()
            finally:
                if is_steady := loop.time() - begun >= STEADY_S:
                    self._backoff.reset()
                    self._may_wake = True
            if not is_steady:
                await self._pause()

    async def _watch(self) -> None:
        """Returns when the server ends the watch."""
        async with aclosing(self._lines()) as lines:  # type: ignore[type-var]
            async for line in lines:
                try:
                    event = self._codec.event(line)
                except HttpError as error:
                    # The next watch would begin with the same event.
                    self._must_list = True
                    raise self._api.away(error) from error
                self._version = event.version
                if event.kind != "BOOKMARK":
                    self._listener.changed(event)

    def _lines(self) -> AsyncIterator[bytes]:
        """The events after the last one, until the server ends the watch."""
        return self._open()

    def _open(self, lasts_s: int = 0) -> AsyncIterator[bytes]:
        return self._api.watch(self._path, self._version, lasts_s, on_open=self._opened)

    def _opened(self) -> None:
        if self._following.failure:
            self._api.tell_returned()
        self._following.succeeded()

    def _failed(self, error: ApiAway | ApiRefused) -> None:
        """A request has failed, and will be repeated."""

    async def _has_gone_back(self) -> bool:
        """After a restore of etcd, a watch from a future version gets no events and no error."""
        return self._is_past(await self._api.newest_version(self._path))

    def _is_past(self, version: str) -> bool:
        return (len(version), version) < (len(self._version), self._version)

    async def _pause(self) -> None:
        """After an outage it ends early when another watch of this client works again."""
        pause_s = self._backoff.next_s()
        if self._was_away and self._may_wake:
            self._may_wake = not await is_set_within(self._api.returned, pause_s)
        else:
            await asyncio.sleep(pause_s)
