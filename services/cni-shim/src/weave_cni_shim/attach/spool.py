"""Stores DELs that could not be carried out, until they are.

The host executable writes here while no daemon answers. The daemon writes here while ipam or router
are down. An entry is a request frame, and it is removed after the DEL. A waiting DEL delays only an
ADD of the same attachment. A DEL needs no disk: if the disk fails, the entry goes to a directory in
memory.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from weave_cni_shim.core.call import Call, Command, parse_call
from weave_cni_shim.core.failure import CniError
from weave_cni_shim.core.frame import (
    HEADER_BYTES,
    FrameError,
    Request,
    decode_request,
    encode_request,
)
from weave_model.attachment import AttachmentKey
from weave_model.errors import DomainError, NotReady
from weave_runtime.filesystem.files import replace_file, sync_folder
from weave_runtime.tasks.backoff import Backoff
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

SUFFIX = ".del"
# The time until waiting DELs are tried again. It doubles each time, because a DEL may run another
# plugin. When ipam and router are back, it is short again.
RETRY_S = 1.0
MAX_RETRY_S = 30.0
# How long an ADD waits for earlier DELs. After that the runtime tries again.
PATIENCE_S = 20.0
# The age of files that an executable left when it was killed. No writer takes this long.
ABANDONED_S = 3600.0

log = logging.getLogger(__name__)


class Spool:
    """The stored DELs of one node."""

    def __init__(
        self,
        folder: Path,
        spare: Path | None = None,
        *,
        retry_s: float = RETRY_S,
        patience_s: float = PATIENCE_S,
    ) -> None:
        """`spare`: a directory in memory, used while the disk fails."""
        self._folders = (folder, spare) if spare else (folder,)
        self._patience_s = patience_s
        self._has_new = asyncio.Event()
        # Set and replaced at the end of each pass over all entries.
        self._pass = asyncio.Event()
        # True after the first pass, or after an ADD has waited long enough for it.
        self._has_tried_all = False
        self._sequence = 0
        # Entries that were carried out but could not be removed.
        self._done: set[Path] = set()
        # Entries whose failure was logged.
        self._waiting: set[Path] = set()
        # Directories whose failure was logged.
        self._unreadable: dict[Path, str] = {}
        self._pause = Backoff(retry_s, MAX_RETRY_S)

    def __len__(self) -> int:
        return len(self._entries())

    def unreadable(self) -> list[str]:
        """The paths of the entries that were set aside."""
        found: list[str] = []
        for folder in self._folders:
            with contextlib.suppress(OSError):
                found += map(str, folder.glob("*.bad"))
        return sorted(found)

    async def settled(self, key: AttachmentKey) -> None:
        """Waits until no DEL of the attachment is left. An ADD may begin then.

        After the start of the process, also waits until each entry was tried once. If this takes
        longer than `patience_s`, later calls do not wait for it. Raises NotReady if a DEL of the
        attachment is still left.
        """
        if self._is_settled(key):
            return
        self._has_new.set()
        try:
            async with asyncio.timeout(self._patience_s):
                while not self._is_settled(key):
                    await self._pass.wait()
        except TimeoutError:
            self._has_tried_all = True
            if not self._is_settled(key):
                raise NotReady(f"an earlier DEL of {key} is still waiting") from None

    def try_again(self) -> None:
        """Tries all DELs now, and again soon, because the services that they need are back."""
        self._pause.reset()
        self._has_new.set()

    async def keep(self, request: Request) -> None:
        """Stores a DEL, on disk if possible. Raises OSError if all directories fail."""
        self._sequence += 1
        name = f"{time.time():.9f}.{os.getpid()}-{self._sequence}{SUFFIX}"
        await asyncio.to_thread(self._write, name, encode_request(request))
        self._has_new.set()

    async def run(self, carry_out: Callable[[Call], Awaitable[None]]) -> None:
        """Carries out entries forever, oldest first. `carry_out` raises an error
        if an entry must wait."""
        for folder in self._folders:
            await asyncio.to_thread(_remove_abandoned, folder)
        work = Retried("remove the network of a deleted pod")
        while True:
            self._has_new.clear()
            reasons = [await self._apply(path, carry_out) for path in self._entries()]
            work.note(next(filter(None, [*reasons, *self._unreadable.values()]), ""))
            self._has_tried_all = True
            self._pass.set()
            self._pass = asyncio.Event()
            if not self._waiting:
                self._pause.reset()
            if not await is_set_within(self._has_new, self._pause.wait_s):
                self._pause.next_s()

    async def _apply(self, path: Path, carry_out: Callable[[Call], Awaitable[None]]) -> str:
        """Returns why the entry must wait."""
        attachment = {}
        try:
            call = _read(path)
            if call is None:
                self._remove(path, _set_aside)
                return ""
            attachment = {"attachment": str(call.key)}
            await carry_out(call)
        except Exception as error:  # no error may stop the others
            if path not in self._waiting:
                self._waiting.add(path)
                trace = None if isinstance(error, DomainError) else error
                log.warning("a stored DEL must wait: %s", error, extra=attachment, exc_info=trace)
            return str(error) or repr(error)
        self._remove(path, lambda path: path.unlink(missing_ok=True))
        self._waiting.discard(path)
        log.info("carried out a stored DEL", extra=attachment)
        return ""

    def _remove(self, path: Path, way: Callable[[Path], None]) -> None:
        try:
            way(path)
        except OSError as error:
            self._done.add(path)
            log.warning("cannot remove a stored DEL: %s", error)

    def _write(self, name: str, data: bytes) -> None:
        *others, last = self._folders
        for folder in others:
            try:
                return _write(folder, name, data)
            except OSError as error:
                log.warning("stored a DEL in memory: %s", error)
        return _write(last, name, data)

    def _is_settled(self, key: AttachmentKey) -> bool:
        if not self._has_tried_all:
            return False
        return not any(_is_of(key, path) for path in self._entries())

    def _entries(self) -> list[Path]:
        # This runs before every ADD and every second. A glob would cost ten times as much.
        found = []
        for folder in self._folders:
            try:
                with os.scandir(folder) as entries:
                    names = [entry.name for entry in entries if entry.name.endswith(SUFFIX)]
            except FileNotFoundError:
                names = []
            except OSError as error:
                if folder not in self._unreadable:
                    self._unreadable[folder] = str(error)
                    log.warning("cannot read stored DELs: %s", error)
                continue
            self._unreadable.pop(folder, None)
            found += [folder / name for name in names]
        return sorted(set(found) - self._done, key=lambda path: path.name)


def _read(path: Path) -> Call | None:
    """The DEL in a file. None if the file has no DEL. Raises NotReady if the disk fails."""
    try:
        data = path.read_bytes()
        call = parse_call(decode_request(data[:HEADER_BYTES], data[HEADER_BYTES:]))
    except FileNotFoundError:
        return None
    except (FrameError, CniError) as error:
        log.info("cannot read a stored DEL: %s", error, extra={"file": str(path)})
        return None
    except OSError as error:
        raise NotReady(f"{path} cannot be read: {error.strerror}") from error
    return call if call.command is Command.DEL else None


def _is_of(key: AttachmentKey, path: Path) -> bool:
    try:
        call = _read(path)
    except NotReady:
        return False  # A damaged file must not delay all ADDs.
    return call is not None and call.key == key


def _set_aside(path: Path) -> None:
    bad = path.with_suffix(".bad")
    with contextlib.suppress(FileNotFoundError):
        path.rename(bad)
        log.warning("renamed a stored DEL that cannot be read", extra={"file": str(bad)})


def _write(folder: Path, name: str, data: bytes) -> None:
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    replace_file(folder / name, data)
    sync_folder(folder)


def _remove_abandoned(folder: Path) -> None:
    with contextlib.suppress(OSError):
        for path in folder.glob("*.tmp"):
            with contextlib.suppress(OSError):
                if path.stat().st_mtime < time.time() - ABANDONED_S:
                    path.unlink()
