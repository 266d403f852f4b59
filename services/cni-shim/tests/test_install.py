"""The files on the host."""

from __future__ import annotations

import os
import stat
from pathlib import Path

import pytest

from weave_cni_shim.core.conflist import render
from weave_cni_shim.host.install import Conflist, install_executable, remove_executable
from weave_model.errors import Invalid, NotReady

OLD, NEW = (b"\x7fELF /run/weave/cni/exec.sock %d" % number for number in (1, 2))
# The files of Weave Net 2.8.
THEIRS = """{"cniVersion": "0.3.0", "name": "weave", "plugins": [
    {"name": "weave", "type": "weave-net", "hairpinMode": true},
    {"type": "portmap", "capabilities": {"portMappings": true}, "snat": true}]}"""


@pytest.fixture
def source(tmp_path: Path) -> Path:
    path = tmp_path / "weave-net"
    path.write_bytes(NEW)
    return path


def test_install_writes_the_executable_under_both_names(source: Path, tmp_path: Path) -> None:
    install_executable(source, tmp_path / "opt/cni/bin")

    for name in ("weave-net", "weave-ipam"):
        path = tmp_path / "opt/cni/bin" / name
        assert path.read_bytes() == NEW
        assert stat.S_IMODE(path.stat().st_mode) == 0o755


def test_install_repairs_an_executable_after_it_was_found_intact(
    source: Path, tmp_path: Path
) -> None:
    target = tmp_path / "bin/weave-net"
    for _ in range(2):
        install_executable(source, target.parent)
    target.write_bytes(OLD)
    os.utime(target, (0, target.stat().st_mtime + 1))

    install_executable(source, target.parent)

    assert target.read_bytes() == NEW


def test_s11_install_replaces_a_running_executable_by_rename(source: Path, tmp_path: Path) -> None:
    """A process that has the old file open continues with it."""
    bin_dir = tmp_path / "bin"
    bin_dir.mkdir()
    (bin_dir / "weave-net").write_bytes(OLD)
    with (bin_dir / "weave-net").open("rb") as running:
        install_executable(source, bin_dir)

        assert running.read() == OLD
    assert (bin_dir / "weave-net").read_bytes() == NEW
    assert sorted(path.name for path in bin_dir.iterdir()) == ["weave-ipam", "weave-net"]


def test_install_keeps_an_equal_executable(source: Path, tmp_path: Path) -> None:
    install_executable(source, tmp_path / "bin")
    before = (tmp_path / "bin/weave-net").stat().st_ino

    install_executable(source, tmp_path / "bin")

    assert (tmp_path / "bin/weave-net").stat().st_ino == before


def test_install_replaces_links_of_weave_net_and_restores_them(
    source: Path, tmp_path: Path
) -> None:
    """In Weave Net both names are links to weave-plugin-<version>."""
    bin_dir = tmp_path / "bin"
    bin_dir.mkdir()
    (bin_dir / "weave-plugin-2.8.1").write_bytes(b"old")
    for name in ("weave-net", "weave-ipam"):
        (bin_dir / name).symlink_to("weave-plugin-2.8.1")

    install_executable(source, bin_dir, replaces_others=False)
    assert (bin_dir / "weave-net").read_bytes() == b"old"
    install_executable(source, bin_dir)
    assert not (bin_dir / "weave-net").is_symlink()
    assert (bin_dir / "weave-net").read_bytes() == NEW
    assert (bin_dir / "weave-plugin-2.8.1").read_bytes() == b"old"

    removed = remove_executable(bin_dir)

    assert removed == [bin_dir / "weave-net", bin_dir / "weave-ipam"]
    assert (bin_dir / "weave-ipam").readlink() == Path("weave-plugin-2.8.1")
    assert remove_executable(bin_dir) == []
    assert (bin_dir / "weave-net").read_bytes() == b"old"


def test_publish_replaces_the_conflist_of_weave_net_and_restores_it(
    tmp_path: Path,
) -> None:
    conflist = Conflist(tmp_path / "10-weave.conflist", render(mtu=0, chain=()))
    conflist.path.write_text(THEIRS)
    conflist.leave()
    assert not conflist.is_present
    assert conflist.path.read_text() == THEIRS

    conflist.publish()
    assert conflist.is_present
    conflist.leave()

    assert conflist.path.read_text() == THEIRS


def test_publish_renames_the_conf_of_an_old_weave_net_and_restores_it(tmp_path: Path) -> None:
    """It sorts before the conflist, and host ports need the plugins in the conflist."""
    older = tmp_path / "10-weave.conf"
    older.write_text('{"name": "weave", "type": "weave-net", "hairpinMode": true}')
    conflist = Conflist(tmp_path / "10-weave.conflist", render(mtu=0, chain=()))

    conflist.publish()
    assert not older.exists()
    conflist.leave()

    assert older.exists()


def test_publish_prepares_everything_before_the_conflist(tmp_path: Path) -> None:
    def fail() -> None:
        raise NotReady("--bin-dir /opt/cni/bin: weave-net: No space left on device")

    conflist = Conflist(tmp_path / "10-weave.conflist", "{}", fail)

    with pytest.raises(NotReady, match="No space left"):
        conflist.publish()

    assert not conflist.path.exists()


def test_install_repairs_the_mode_of_the_executable(source: Path, tmp_path: Path) -> None:
    install_executable(source, tmp_path)
    (tmp_path / "weave-ipam").chmod(0o644)

    install_executable(source, tmp_path)

    assert stat.S_IMODE((tmp_path / "weave-ipam").stat().st_mode) == 0o755


def test_install_error_names_a_missing_source(tmp_path: Path) -> None:
    with pytest.raises(Invalid, match=r"--executable .*/none cannot be read: No such file"):
        install_executable(tmp_path / "none", tmp_path)


def test_install_error_names_a_read_only_directory(source: Path, tmp_path: Path) -> None:
    (tmp_path / "bin").write_bytes(b"")

    with pytest.raises(NotReady, match=r"--bin-dir .*/bin: weave-net: "):
        install_executable(source, tmp_path / "bin")


def test_remove_executable_removes_only_ours_and_can_be_repeated(
    source: Path, tmp_path: Path
) -> None:
    install_executable(source, tmp_path / "bin")
    (tmp_path / "bin/bridge").write_bytes(b"other")

    remove_executable(tmp_path / "bin")
    remove_executable(tmp_path / "bin")

    assert [path.name for path in (tmp_path / "bin").iterdir()] == ["bridge"]


def test_conflist_can_be_published_and_withdrawn(tmp_path: Path) -> None:
    conflist = Conflist(tmp_path / "net.d/10-weave.conflist", "{}")
    conflist.publish()
    assert conflist.is_present
    assert conflist.path.read_text() == "{}"
    assert stat.S_IMODE(conflist.path.stat().st_mode) == 0o644

    conflist.leave()
    conflist.leave()
    assert not conflist.path.exists()


def test_publish_replaces_an_older_conflist_of_ours(tmp_path: Path) -> None:
    old, new = (render(mtu=mtu, chain=()) for mtu in (0, 1400))
    Conflist(tmp_path / "x.conflist", old).publish()

    Conflist(tmp_path / "x.conflist", new).publish()

    assert (tmp_path / "x.conflist").read_text() == new
    assert [path.name for path in tmp_path.iterdir()] == ["x.conflist"]


def test_publish_keeps_an_equal_conflist(tmp_path: Path) -> None:
    """A runtime that watches the directory must not reload every second."""
    conflist = Conflist(tmp_path / "x.conflist", "{}")
    conflist.publish()
    before = conflist.path.stat().st_ino

    conflist.publish()

    assert conflist.path.stat().st_ino == before


def test_publish_error_names_the_conflist(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(_descriptor: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", full)
    conflist = Conflist(tmp_path / "x.conflist", "{}")

    with pytest.raises(Invalid, match=r"x\.conflist cannot be written: No space left on device"):
        conflist.publish()

    assert list(tmp_path.iterdir()) == []
