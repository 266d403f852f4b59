"""Properties of only the SQLite store: one file, one owner, and damaged files."""

from __future__ import annotations

import asyncio
import contextlib
import sqlite3
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from weave_runtime.store import Store, StoreError, open_store


async def open_in(directory: Path) -> Store:
    return await open_store("", directory, owner="toy")


async def with_entries(directory: Path) -> Path:
    """Creates a store with a few pages of entries and returns its file."""
    async with await open_in(directory) as store:
        await store.commit({f"key{n}": bytes(1000) for n in range(50)})
    return directory / "state.db"


async def assert_refused(path: Path, pattern: str) -> None:
    """Fails unless the store refuses the file with an error that names it,
    and leaves it unchanged."""
    before = contents_of(path)
    with pytest.raises(StoreError, match=pattern) as caught:
        await open_in(path.parent)
    assert str(caught.value).startswith(str(path))
    assert contents_of(path) == before


def contents_of(path: Path) -> bytes:
    return path.read_bytes()


def overwrite(path: Path, offset: int, data: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


def read_with_another_program(path: Path) -> None:
    with contextlib.closing(sqlite3.connect(path, timeout=0)) as db:
        db.execute("SELECT * FROM entries")


def foreign_database(path: Path) -> None:
    with contextlib.closing(sqlite3.connect(path)) as db:
        db.execute("CREATE TABLE theirs (x)")


async def test_second_opener_fails_at_once(tmp_path: Path) -> None:
    path = await with_entries(tmp_path)

    async with await open_in(tmp_path) as store:
        with pytest.raises(StoreError, match=f"{path} is in use by another process"):
            await open_in(tmp_path)

        assert len(await store.load()) == 50


async def test_store_can_be_opened_again_after_a_refusal(tmp_path: Path) -> None:
    async with await open_in(tmp_path):
        with pytest.raises(StoreError):
            await open_in(tmp_path)

    async with await open_in(tmp_path) as store:
        await store.commit({"a": b"1"})


async def test_file_locked_by_another_program_is_reported_at_once(tmp_path: Path) -> None:
    path = await with_entries(tmp_path)
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as other:
        other.execute("BEGIN IMMEDIATE")

        with pytest.raises(StoreError, match=f"{path} is in use by another process"):
            await open_in(tmp_path)


async def test_other_programs_are_kept_out(tmp_path: Path) -> None:
    path = await with_entries(tmp_path)

    async with await open_in(tmp_path):
        with pytest.raises(sqlite3.OperationalError, match="locked"):
            read_with_another_program(path)


async def test_foreign_database_is_refused_and_kept(tmp_path: Path) -> None:
    path = tmp_path / "state.db"
    foreign_database(path)

    await assert_refused(path, "belongs to another program: move it away")


@pytest.mark.parametrize("contents", [b"not a database", b"SQLite format 3\0" + bytes(84)])
async def test_file_that_is_not_a_database_is_refused_and_kept(
    tmp_path: Path, contents: bytes
) -> None:
    path = tmp_path / "state.db"
    path.write_bytes(contents)

    await assert_refused(path, "move it away")


async def test_damaged_page_is_refused_and_kept(tmp_path: Path) -> None:
    path = await with_entries(tmp_path)
    overwrite(path, 4096, b"\xff" * 4096)

    await assert_refused(path, "is damaged .*: move it away to start without its state")


async def test_truncated_file_is_refused_and_kept(tmp_path: Path) -> None:
    path = await with_entries(tmp_path)
    path.write_bytes(contents_of(path)[:5000])

    await assert_refused(path, "is damaged")


async def test_half_made_file_of_a_crash_is_not_an_obstacle(tmp_path: Path) -> None:
    (tmp_path / "state.new").write_bytes(b"half")

    async with await open_in(tmp_path) as store:
        assert await store.load() == {}


async def test_directory_that_cannot_be_made_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")

    with pytest.raises(StoreError, match=f"{tmp_path}/file/x/state.db cannot be opened: Not a dir"):
        await open_in(tmp_path / "file" / "x")


@pytest.mark.parametrize(
    ("until_boot", "synchronous"), [([False], 2), ([True], 1), ([True, False], 2)]
)
async def test_commit_waits_for_the_disk_unless_it_only_matters_until_the_next_boot(
    tmp_path: Path, until_boot: list[bool], synchronous: int
) -> None:
    async with await open_in(tmp_path) as store:
        await store.commit({"format": b"is written"})
        await asyncio.gather(*(store.commit({"a": b""}, until_boot=each) for each in until_boot))
        settings = await store._backend._call(  # type: ignore[attr-defined]
            lambda: [
                store._backend._db.execute(f"PRAGMA {name}").fetchone()[0]  # type: ignore[attr-defined]
                for name in ("synchronous", "journal_mode", "locking_mode")
            ]
        )

    assert settings == [synchronous, "wal", "exclusive"]


async def test_thread_ends_with_the_store(tmp_path: Path) -> None:
    store = await open_in(tmp_path)
    (thread,) = [each for each in threading.enumerate() if each.name.startswith("store")]

    await store.close()

    thread.join(5)
    assert not thread.is_alive()


async def test_state_is_for_its_owner_only(tmp_path: Path) -> None:
    await with_entries(tmp_path / "state")

    assert mode_of(tmp_path / "state") == 0o700


def mode_of(path: Path) -> int:
    return path.stat().st_mode & 0o777


@pytest.mark.parametrize("zeros", [0, 4096, 100_000])
async def test_file_without_content_counts_as_lost_state(
    tmp_path: Path, zeros: int, caplog: pytest.LogCaptureFixture
) -> None:
    (await with_entries(tmp_path)).write_bytes(bytes(zeros))

    async with await open_in(tmp_path) as store:
        found = await store.load()
        await store.commit({"a": b"1"})

    assert found == {}
    assert f"{tmp_path}/state.db is empty" in caplog.text
    async with await open_in(tmp_path) as store:
        assert await store.load() == {"a": b"1"}


async def test_journal_of_a_lost_file_does_not_get_into_the_new_one(tmp_path: Path) -> None:
    """A killed process leaves its journal. Here the database next to it was moved away."""
    store = await open_in(tmp_path)
    await store.commit({f"old{n}": bytes(1000) for n in range(50)})
    journal = (tmp_path / "state.db-wal").read_bytes()
    await store.close()
    (tmp_path / "state.db").unlink()
    (tmp_path / "state.db-wal").write_bytes(journal)

    async with await open_in(tmp_path) as new:
        found = await new.load()

    assert journal != b""
    assert found == {}


OPEN = """
import asyncio, os, pathlib, sys
from weave_runtime.store import StoreError, open_store, sqlite
async def main():
    os.seteuid(int(sys.argv[1]))
    try:
        await (await open_store("", pathlib.Path("/run/disk/state"), owner="toy")).close()
    except StoreError as error:
        print(error)
asyncio.run(main())
"""


@pytest.mark.kernel
@pytest.mark.parametrize("has_state", [False, True])
@pytest.mark.parametrize(
    ("fault", "user", "cause"),
    [
        ("for n in $(seq 50); do touch f$n; done", 0, "no free inodes"),
        ("mount -o remount,ro /run/disk", 0, "Read-only file system"),
        ("cat /dev/zero >full", 0, "No space left on device"),
        ("chown -R 65534 state; chmod 555 state", 65534, "Permission denied for the user 65534"),
        ("chmod 777 state; touch state/state.db-wal", 65534, "Permission denied"),
    ],
)
def test_store_that_cannot_be_opened_names_the_cause(fault, user, cause, has_state):
    if "db-wal" in fault and not has_state:
        fault = "chmod 700 state"
    script = f"""
        mount -t tmpfs none /run; mkdir /run/disk
        mount -t tmpfs -o size=1m,nr_inodes=20 none /run/disk; cd /run/disk; mkdir state
        {'"$@" 0' * has_state}
        {fault}; exec "$@" {user}"""
    argv = ["unshare", "--mount", "sh", "-c", script, "sh", sys.executable, "-c", OPEN]

    said = subprocess.run(argv, capture_output=True, text=True, check=True, umask=0o022).stdout

    assert said.startswith("/run/disk/state/state.db cannot be opened: ")
    assert cause in said
