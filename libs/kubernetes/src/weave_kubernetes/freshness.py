"""A follower that knows since when its objects may be out of date, and why.

An open watch proves nothing: a server or a proxy can hang and keep its connections alive. So after
a failure or a long silence the follower asks for a short watch. An event, or the timely end of that
watch, shows that the objects are current.
"""

from __future__ import annotations

import asyncio
import enum
import random
import time
from collections.abc import AsyncIterator, Collection
from contextlib import aclosing
from typing import NamedTuple, TypeVar

from weave_kubernetes.answers import ApiAway, ApiRefused
from weave_kubernetes.api import ApiClient
from weave_kubernetes.follower import Codec, Follower, Listener

# The API server sends a bookmark about once a minute.
SILENT_S = 75.0
SHORT_WATCH_S = 2

T = TypeVar("T")


class Cause(enum.StrEnum):
    """Why a follower gets no events."""

    UNAUTHORIZED = "unauthorized"
    FORBIDDEN = "forbidden"
    REFUSED = "refused"
    UNREACHABLE = "unreachable"
    SILENT = "silent"


_REFUSALS = {401: Cause.UNAUTHORIZED, 403: Cause.FORBIDDEN}


class Lapse(NamedTuple):
    """Changes after `since_unix_s` may be missing. `text` is the latest error."""

    since_unix_s: float
    cause: Cause
    text: str


class CheckedFollower(Follower[T]):
    """`lapse` is None while the objects are current."""

    def __init__(
        self,
        api: ApiClient,
        path: str,
        codec: Codec[T],
        listener: Listener[T],
        rng: random.Random,
        *,
        after: int = 0,
        lasts_s: int = 0,
    ) -> None:
        """`lasts_s` asks for shorter watches, so that one that hangs is noticed sooner."""
        super().__init__(api, path, codec, listener, rng, after)
        self._lasts_s = lasts_s
        self.lapse: Lapse | None = None
        self._heard_unix_s = time.time()
        self._is_in_doubt = False

    @property
    def silent_s(self) -> float:
        """During a lapse, the time since the last proof that the objects were current."""
        return time.time() - self._heard_unix_s if self.lapse else 0.0

    async def run(self, *, until: Collection[int] = ()) -> None:
        """See `Follower`."""
        self._heard_unix_s = time.time()
        await super().run(until=until)
        self._confirm()

    async def read_list(self) -> None:
        """See `Follower`."""
        await super().read_list()
        self._confirm()

    async def _lines(self) -> AsyncIterator[bytes]:
        is_short = True
        while is_short:
            is_short = self._is_in_doubt
            watch = self._open(SHORT_WATCH_S if is_short else self._lasts_s)
            async with aclosing(watch) as lines:  # type: ignore[type-var]
                while line := await _next_in_time(lines):
                    yield line
                    # It was not an error.
                    self._confirm()
            if line is None:
                self._is_in_doubt = is_short = True
            else:
                self._confirm()

    def _failed(self, error: ApiAway | ApiRefused) -> None:
        since_unix_s = time.time()
        if isinstance(error, ApiRefused):
            cause = _REFUSALS.get(error.status, Cause.REFUSED)
        elif isinstance(error.__cause__, TimeoutError):
            cause = Cause.SILENT
        else:
            cause = Cause.UNREACHABLE
        if self._is_in_doubt or cause is Cause.SILENT:
            since_unix_s = self._heard_unix_s
        self.lapse = Lapse(
            self.lapse.since_unix_s if self.lapse else since_unix_s, cause, str(error)
        )
        self._is_in_doubt = True

    def _confirm(self) -> None:
        self.lapse, self._heard_unix_s, self._is_in_doubt = None, time.time(), False


async def _next_in_time(lines: AsyncIterator[bytes]) -> bytes | None:
    """Empty: the watch has ended. None: it is silent."""
    try:
        async with asyncio.timeout(SILENT_S):
            return await anext(lines, b"")
    except TimeoutError:
        return None
