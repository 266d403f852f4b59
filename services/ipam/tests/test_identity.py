"""Which start of the machine allocations belong to, and the name between starts."""

from pathlib import Path

import pytest

from weave_ipam.start.identity import (
    BOOT,
    Boot,
    boot_of,
    keep_boot,
    remember_name,
    remembered_name,
)
from weave_model.peer import PeerName

NAME = PeerName(b"\x02\0\0\0\0\x01")


def test_a_restart_of_the_process_belongs_to_the_same_boot() -> None:
    first = boot_of({}, 7, "boot-a")

    assert first == Boot("boot-a", 7)
    assert boot_of({BOOT: first.to_entry()}, 99, "boot-a") == first


def test_after_a_boot_everything_allocated_before_is_older() -> None:
    before = boot_of({}, 1, "boot-a")

    assert boot_of({BOOT: before.to_entry()}, 99, "boot-b") == Boot("boot-b", 99)


def test_an_unreadable_entry_counts_as_another_boot() -> None:
    assert boot_of({BOOT: b"rubbish"}, 99, "boot-b") == Boot("boot-b", 99)


def test_a_name_is_remembered(tmp_path: Path) -> None:
    assert remembered_name(tmp_path) is None

    remember_name(tmp_path / "new", NAME)
    remember_name(tmp_path / "new", NAME)

    assert remembered_name(tmp_path / "new") == NAME


def test_name_that_cannot_be_stored_is_only_logged(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """With Redis, ipam needs the disk for nothing else."""
    (tmp_path / "state").write_text("in the way")

    remember_name(tmp_path / "state", NAME)

    assert "File exists" in caplog.text


def test_a_damaged_name_is_not_a_name(tmp_path: Path) -> None:
    (tmp_path / "peer").write_text("rubbish")

    assert remembered_name(tmp_path) is None


def test_kept_boot_is_never_later_than_the_store(tmp_path: Path) -> None:
    """Otherwise the audit would take new allocations for those of an earlier boot."""
    keep_boot(tmp_path, Boot("boot-a", 2049))

    assert keep_boot(tmp_path, Boot("boot-a", 4097)) == Boot("boot-a", 2049)
    assert keep_boot(tmp_path, Boot("boot-a", 1)) == Boot("boot-a", 1)
