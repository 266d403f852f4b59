"""The interface of all stores, with the common part: grouped writes and format versions."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Protocol, Self, TypeAlias

from weave_model.errors import NotReady
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.tasks.retried import Retried

Batch: TypeAlias = Mapping[str, bytes | None]

# The key of the format version. Keys of services never start like this.
_FORMAT_KEY = "\x01format"
# How long the last commits may take. A service must end even if the store does not answer.
_LAST_COMMIT_S = 3.0


class StoreError(NotReady):
    """A store cannot be opened or written. The text names it and says what to do."""


@dataclass(frozen=True, slots=True)
class Format:
    """The format version of the entries, and the oldest version that can read them."""

    version: int = 1
    oldest_reader: int = 1


class Backend(Protocol):
    """What each kind of store implements. Calls of `write` never overlap."""

    @property
    def name(self) -> str:
        """The name of the store in errors: a path, or a URL without password."""
        ...

    async def read(self, prefix: str) -> dict[str, bytes]:
        """The entries whose keys start with `prefix`, in one consistent state."""
        ...

    async def write(self, batch: Batch, *, until_boot: bool) -> None:
        """Writes all or nothing. Durable when it returns. With `until_boot`, a crash of the whole
        machine may undo it."""
        ...

    async def close(self) -> None:
        """Closes files and connections."""
        ...


class Store:
    """Durable entries with text keys and bytes as values. It never blocks the event loop.

    `found` is the format at the start. Version 0: the store was empty. The first commit writes the
    current format, so a service must convert older entries in its first commit.
    """

    def __init__(self, backend: Backend, own: Format, found: Format) -> None:
        self.found = found
        self._backend = backend
        # The entry with the current format, until the first commit has written it.
        self._stamp: dict[str, bytes | None] = {}
        if found.version < own.version:
            self._stamp[_FORMAT_KEY] = b"%d %d" % (own.version, own.oldest_reader)
        self._pending: dict[str, bytes | None] = {}
        self._waiting: list[asyncio.Future[None]] = []
        # Whether all pending entries are only needed until the next boot.
        self._until_boot = True
        self._writer: asyncio.Task[None] | None = None
        self._is_closed = False
        self._writing = Retried("store the state")

    @classmethod
    async def open(cls, backend: Backend, own: Format) -> Self:
        """Checks the format. After a StoreError the backend is closed and nothing was changed."""
        try:
            entry = (await _read(backend, _FORMAT_KEY)).get(_FORMAT_KEY, b"0 0")
            try:
                found = Format(*map(int, entry.split()))
            except ValueError, TypeError:
                raise StoreError(f"{backend.name} has an unreadable format, {entry!r}") from None
            if found.oldest_reader > own.version:
                raise StoreError(
                    f"{backend.name} was written by a newer version (format {found.version}, needs "
                    f"{found.oldest_reader} to read, this is {own.version}): run that version, or "
                    "move the state away to start without it"
                )
        except BaseException:
            await backend.close()
            raise
        return cls(backend, own, found)

    async def load(self, prefix: str = "") -> dict[str, bytes]:
        """All committed entries whose keys start with `prefix`, in one consistent state.

        Raises StoreError.
        """
        entries = await _read(self._backend, prefix)
        entries.pop(_FORMAT_KEY, None)
        return entries

    async def commit(self, batch: Batch, *, until_boot: bool = False) -> None:
        """Sets the given keys, or removes them (None): all or none. Durable when it returns.

        `until_boot`: the change only matters until the next boot. So SQLite does not wait for the
        disk, and a power cut may undo the change. The end of the process never does.
        Concurrent commits share one write, in the order of the calls. A cancelled commit may still
        be written. After a StoreError the store is unchanged and usable.
        """
        if self._is_closed:
            raise StoreError(f"{self._backend.name} is closed")
        done = asyncio.get_running_loop().create_future()
        self._pending.update(batch)
        self._waiting.append(done)
        self._until_boot &= until_boot
        if self._writer is None or self._writer.done():
            self._writer = asyncio.create_task(self._write_groups(), name="store")
        await done

    async def close(self) -> None:
        """Waits a short time for running commits, then closes. Idempotent."""
        if not self._is_closed:
            self._is_closed = True
            if self._writer:
                await asyncio.wait({self._writer}, timeout=_LAST_COMMIT_S)
                await cancel_until_done(self._writer)
                _tell(self._waiting, f"{self._backend.name} is closed")
            await self._backend.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _write_groups(self) -> None:
        while self._waiting:
            batch, self._pending = self._stamp | self._pending, {}
            group, self._waiting = self._waiting, []
            until_boot, self._until_boot = self._until_boot and not self._stamp, True
            failure = f"{self._backend.name} did not answer in time"
            try:
                await self._backend.write(batch, until_boot=until_boot)
                self._stamp = {}
                failure = ""
                self._writing.succeeded()
            except Exception as error:  # noqa: BLE001 - every caller of the group is told
                failure = f"{self._backend.name} cannot be written: {error}"
                self._writing.failed(failure)
            finally:
                _tell(group, failure)


def _tell(group: Iterable[asyncio.Future[None]], failure: str) -> None:
    for done in group:
        if done.done():
            continue
        if failure:
            done.set_exception(StoreError(failure))
        else:
            done.set_result(None)


async def _read(backend: Backend, prefix: str) -> dict[str, bytes]:
    try:
        return await backend.read(prefix)
    except Exception as error:
        raise StoreError(f"{backend.name} cannot be read: {error}") from error
