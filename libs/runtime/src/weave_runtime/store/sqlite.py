"""The store in one SQLite file, for one process at a time.

One thread makes all calls of SQLite. A file is first checked read-only, because a damaged file and
a file of another program must not be changed. A new file is created under another name and then
renamed, so an incomplete file never looks like a damaged one. An empty file, which a power cut may
leave, counts as absent.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import fcntl
import logging
import os
import sqlite3
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Self, TypeVar

from weave_runtime.filesystem.files import sync_folder
from weave_runtime.store.protocol import StoreError

if TYPE_CHECKING:
    from weave_runtime.store.protocol import Batch

T = TypeVar("T")

log = logging.getLogger(__name__)

FILE_NAME = "state.db"
# "weav" in bytes 68 to 71 of SQLite's header marks a file of ours.
_APPLICATION_ID = 0x77656176
_PART_BYTES = 1 << 16
# A store needs so many files at once: its own, and two for the journal.
_FILES = 3
_MOVE_AWAY = "move it away to start without its state"


class SqliteBackend:
    """Entries in `<directory>/state.db`."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / FILE_NAME
        self.name = str(self._path)
        # Whether a commit waits for the disk. The file is consistent without that, too.
        self._waits = False
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="store")
        self._db: sqlite3.Connection | None = None
        self._lock = -1

    @classmethod
    async def open(cls, directory: Path) -> Self:
        """Opens or creates the file. Never waits for another process. Raises StoreError."""
        self = cls(directory)
        try:
            await self._call(self._open)
        except BaseException:
            await self.close()
            raise
        return self

    async def read(self, prefix: str) -> dict[str, bytes]:
        return await self._call(lambda: self._read(prefix))

    async def write(self, batch: Batch, *, until_boot: bool) -> None:
        await self._call(lambda: self._write(batch, waits=not until_boot))

    async def close(self) -> None:
        await self._call(self._close)
        self._thread.shutdown(wait=False)

    async def _call(self, work: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work)

    def _open(self) -> None:
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            self._lock = os.open(self._path.parent, os.O_RDONLY | os.O_DIRECTORY)
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if _is_blank(self._path):
                log.warning("%s is empty: its state is lost, starting without it", self._path)
                self._path.unlink()
            if not self._path.exists():
                _set_journals_aside(self._path)
                _create(self._path)
            _inspect(self._path)
            self._db = _connect(self._path, "rw")
            # Also keeps other programs out, and needs no shared-memory file.
            self._db.execute("PRAGMA locking_mode=EXCLUSIVE")
            self._db.execute("PRAGMA journal_mode=WAL")
            self._db.execute("PRAGMA synchronous=NORMAL")
            self._db.execute("BEGIN EXCLUSIVE")
            self._db.execute("COMMIT")
        except BlockingIOError as error:
            raise StoreError(f"{self._path} is in use by another process") from error
        except OSError as error:
            cause = _words_of(error, self._path)
            raise StoreError(f"{self._path} cannot be opened: {cause}") from error
        except sqlite3.Error as error:
            if error.sqlite_errorcode & 0xFF in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED):
                raise StoreError(f"{self._path} is in use by another process") from error
            if error.sqlite_errorcode & 0xFF in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB):
                raise StoreError(f"{self._path} is damaged ({error}): {_MOVE_AWAY}") from error
            cause = _obstacle(self._path) or str(error)
            raise StoreError(f"{self._path} cannot be opened: {cause}") from error

    def _read(self, prefix: str) -> dict[str, bytes]:
        assert self._db
        rows = self._db.execute("SELECT key, value FROM entries WHERE key >= ?", (prefix,))
        return {key: value for key, value in rows if key.startswith(prefix)}

    def _write(self, batch: Batch, *, waits: bool) -> None:
        assert self._db
        if waits != self._waits:
            self._db.execute(f"PRAGMA synchronous={'FULL' if waits else 'NORMAL'}")
            self._waits = waits
        try:
            self._db.execute("BEGIN IMMEDIATE")
            for key, value in batch.items():
                if value is None:
                    self._db.execute("DELETE FROM entries WHERE key = ?", (key,))
                else:
                    self._db.execute("INSERT OR REPLACE INTO entries VALUES (?, ?)", (key, value))
            self._db.execute("COMMIT")
        except BaseException:
            if self._db.in_transaction:
                self._db.execute("ROLLBACK")
            raise

    def _close(self) -> None:
        if self._db:
            self._db.close()
        if self._lock >= 0:
            os.close(self._lock)
        self._db, self._lock = None, -1


def _connect(path: Path, mode: str) -> sqlite3.Connection:
    return sqlite3.connect(
        f"{path.absolute().as_uri()}?mode={mode}", uri=True, timeout=0, isolation_level=None
    )


def _obstacle(path: Path) -> str:
    """Why the system refuses what SQLite needs, which SQLite does not tell. Empty: it does not."""
    try:
        for suffix in ("", "-wal", "-shm"):
            with contextlib.suppress(FileNotFoundError):
                os.close(os.open(f"{path}{suffix}", os.O_RDWR))
        with contextlib.ExitStack() as files:
            for _ in range(_FILES):
                file = files.enter_context(tempfile.TemporaryFile(dir=path.parent))
                file.write(bytes(_PART_BYTES))
                file.flush()
    except OSError as error:
        return _words_of(error, path)
    return ""


def _words_of(error: OSError, path: Path) -> str:
    if error.errno == errno.EACCES:
        return f"{error.strerror} for the user {os.geteuid()}: check the folder and its files"
    if error.errno == errno.ENOSPC:
        with contextlib.suppress(OSError):
            space = os.statvfs(next(each for each in path.parents if each.exists()))
            # Some file systems do not count inodes.
            if space.f_files and space.f_favail < _FILES:
                return "its file system has no free inodes: delete files there"
    return str(error.strerror)


def _is_blank(path: Path) -> bool:
    """Whether the file exists but has no content. Some file systems leave only zeros."""
    try:
        with path.open("rb") as file:
            return not any(any(part) for part in iter(lambda: file.read(_PART_BYTES), b""))
    except FileNotFoundError:
        return False


def _set_journals_aside(path: Path) -> None:
    """Renames old journals. Otherwise SQLite would apply them to the new file."""
    for suffix in ("-wal", "-shm"):
        journal = path.with_name(path.name + suffix)
        if journal.exists():
            journal.rename(journal.with_name(journal.name + ".old"))


def _create(path: Path) -> None:
    new = path.with_suffix(".new")
    new.unlink(missing_ok=True)
    with contextlib.closing(_connect(new, "rwc")) as db:
        db.execute(f"PRAGMA application_id={_APPLICATION_ID}")
        db.execute("CREATE TABLE entries (key TEXT PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID")
    new.rename(path)
    sync_folder(path.parent)


def _inspect(path: Path) -> None:
    with path.open("rb") as file:
        header = file.read(100)
    if not header.startswith(b"SQLite format 3\0"):
        raise StoreError(f"{path} is damaged, or is not a state file of this program: {_MOVE_AWAY}")
    if int.from_bytes(header[68:72], "big") != _APPLICATION_ID:
        raise StoreError(f"{path} belongs to another program: {_MOVE_AWAY}")
    with contextlib.closing(_connect(path, "ro")) as db:
        findings = [row[0] for row in db.execute("PRAGMA quick_check(1)")]
        if findings != ["ok"]:
            what = " ".join(findings[0].split())
            raise StoreError(f"{path} is damaged ({what}): {_MOVE_AWAY}")
