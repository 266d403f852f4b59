"""The files of stored DELs: disk errors, damaged entries and other files do no harm."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from weave_cni_shim.attach.spool import Spool
from weave_cni_shim.core.call import removal
from weave_cni_shim.core.frame import Request, encode_request
from weave_cni_shim.testing.stored_dels import Worker, folder, keep, key, running, spool, worker
from weave_runtime.testing.waiting import eventually

__all__ = ["folder", "spool", "worker"]

REMOVAL = removal(key("c1"), "/run/netns/c1")


def put(folder: Path, name: str, content: bytes) -> None:
    """Like the executable: a file appears under its name when it is complete."""
    folder.mkdir(exist_ok=True)
    (folder / "new").write_bytes(content)
    (folder / "new").rename(folder / name)


def names_in(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def occupy(folder: Path) -> None:
    """Makes the path unusable for files."""
    folder.write_text("in the way")


def vacate(folder: Path) -> None:
    folder.unlink()


async def test_spool_uses_the_spare_directory_when_the_disk_fails(
    folder: Path, tmp_path: Path, worker: Worker
) -> None:
    occupy(folder)
    spool = Spool(folder, tmp_path / "spare")

    await keep(spool, "c1")

    assert len(names_in(tmp_path / "spare")) == 1
    vacate(folder)
    async with running(spool, worker):
        await spool.settled(key("c1"))
    assert worker.done == ["c1"]
    assert names_in(tmp_path / "spare") == []


async def test_spool_runs_a_del_once_when_its_file_cannot_be_removed(
    spool: Spool, worker: Worker, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object, **__: object) -> None:
        raise OSError(30, "Read-only file system")

    await keep(spool, "c1")
    monkeypatch.setattr(Path, "unlink", refuse)

    async with running(spool, worker):
        await spool.settled(key("c1"))
        await keep(spool, "c2")
        await spool.settled(key("c2"))

    assert worker.done == ["c1", "c2"]


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"WVCN",
        b"\0" * 100,
        encode_request(REMOVAL)[:-1],
        encode_request(Request({"CNI_COMMAND": "DEL"}, b"{}")),
        encode_request(Request({**REMOVAL.environ, "CNI_COMMAND": "ADD"}, REMOVAL.stdin)),
    ],
)
async def test_spool_renames_an_unreadable_entry(
    spool: Spool, worker: Worker, folder: Path, content: bytes
) -> None:
    await keep(spool, "c2")
    put(folder, "1.del", content)

    async with running(spool, worker):
        await spool.settled(key("c2"))

    assert worker.done == ["c2"]
    assert names_in(folder) == ["1.bad"]
    assert (folder / "1.bad").read_bytes() == content


async def test_spool_keeps_an_entry_while_its_file_cannot_be_read(
    spool: Spool, worker: Worker, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a process with too many open files would lose DELs."""
    read = Path.read_bytes
    is_refused = [True]

    def refuse(path: Path) -> bytes:
        if is_refused:
            raise OSError(24, "Too many open files")
        return read(path)

    await keep(spool, "c1")
    monkeypatch.setattr(Path, "read_bytes", refuse)

    async with running(spool, worker):
        await spool.settled(key("c2"))
        assert names_in(folder)[0].endswith(".del")
        is_refused.clear()
        await eventually(lambda: worker.done == ["c1"])


async def test_spool_works_while_its_directory_cannot_be_read(
    folder: Path,
    tmp_path: Path,
    worker: Worker,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    scan = os.scandir

    def refuse(path: Path) -> object:
        if path == folder:
            raise OSError(5, "Input/output error")
        return scan(path)

    put(folder, "1.del", encode_request(removal(key("c0"), "")))
    put(tmp_path / "spare", "1.del", encode_request(REMOVAL))
    monkeypatch.setattr(os, "scandir", refuse)
    spool = Spool(folder, tmp_path / "spare", retry_s=0.01, patience_s=1.0)

    async with running(spool, worker):
        await spool.settled(key("c1"))

    assert worker.done == ["c1"]
    assert caplog.text.count("cannot read stored DELs") == 1


async def test_spool_finds_entries_that_appear_later(
    spool: Spool, worker: Worker, folder: Path
) -> None:
    """The executable could not connect just before the daemon began to listen."""
    async with running(spool, worker):
        await spool.settled(key("c1"))
        put(folder, "1.del", encode_request(removal(key("c1"), "")))

        await spool.settled(key("c1"))

    assert worker.done == ["c1"]


async def test_spool_removes_only_abandoned_files(
    spool: Spool, worker: Worker, folder: Path
) -> None:
    put(folder, "old.del.tmp", b"WV")
    put(folder, "new.del.tmp", b"WV")
    os.utime(folder / "old.del.tmp", (0, 0))

    async with running(spool, worker):
        await spool.settled(key("c1"))

    assert names_in(folder) == ["new.del.tmp"]


async def test_keep_fails_on_a_full_disk_and_leaves_nothing(
    spool: Spool, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(_descriptor: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", full)

    with pytest.raises(OSError, match="No space left"):
        await keep(spool, "c1")

    assert names_in(folder) == []
