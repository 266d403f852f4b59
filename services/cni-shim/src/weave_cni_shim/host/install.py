"""The files on the host: executables and conflist. They are only replaced by rename (S11)."""

from __future__ import annotations

import filecmp
import os
import stat
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from weave_cni_shim.core import other_entries
from weave_cni_shim.host import shared_file
from weave_model.errors import Invalid, NotReady
from weave_runtime.filesystem import host_files
from weave_runtime.filesystem.files import replace_file


def install_executable(source: Path, bin_dir: Path, *, replaces_others: bool = True) -> None:
    """Installs the host executable under all its names. Idempotent.

    A file of another network with this name is renamed. Without `replaces_others` it stays. Raises
    Invalid or NotReady with the path.
    """
    outdated = [name for name in host_files.EXECUTABLES if not _is_copy(bin_dir / name, source)]
    if not outdated:
        return
    try:
        content = source.read_bytes()
    except OSError as error:
        raise Invalid(f"--executable {source} cannot be read: {error.strerror}") from error
    for name in outdated:
        target = bin_dir / name
        try:
            if os.path.lexists(target) and not host_files.is_our_executable(target):
                if not replaces_others:
                    continue
                host_files.set_aside(target)
            replace_file(target, content, 0o755)
        except OSError as error:
            raise NotReady(f"--bin-dir {bin_dir}: {name}: {error.strerror}") from error


def install_plugin(source: Path, target: Path) -> None:
    """Copies a reference plugin to the host. Idempotent. Raises NotReady with the path."""
    try:
        if not _is_copy(target, source):
            replace_file(target, source.read_bytes(), 0o755)
    except OSError as error:
        raise NotReady(f"{target} cannot be written: {error.strerror}") from error


def remove_executable(bin_dir: Path) -> list[Path]:
    """Removes our executables and returns their paths. Idempotent.

    Files that were renamed for them get their names back.
    """
    removed = host_files.our_executables(bin_dir)
    for path in removed:
        path.unlink()
    host_files.put_back(bin_dir)
    return removed


class Conflist:
    """The conflist on the host. `needs` runs each time before the conflist is published."""

    def __init__(self, path: Path, text: str, needs: Callable[[], None] = lambda: None) -> None:
        self.path = path
        self._text = text.encode()
        self._needs = needs

    @property
    def is_present(self) -> bool:
        """Whether there is a conflist of ours, from any release."""
        return self._is_ours()

    def rewrite(self, text: str) -> None:
        """Sets the text for the next publication. The current file stays until then."""
        self._text = text.encode()

    def publish(self) -> None:
        """Writes the conflist. Idempotent.

        The entries of other programs stay. A file of another network with this name is renamed.
        Raises Invalid or NotReady with the path.
        """
        self._needs()
        # Runtimes read this file before ours, and it has no chained plugins.
        # Weave Net removed it, too.
        older = self.path.with_suffix(".conf")
        try:
            if os.path.lexists(older):
                host_files.set_aside(older)
            self._write()
        except OSError as error:
            raise Invalid(f"conflist {self.path} cannot be written: {error.strerror}") from error

    def other_plugins(self) -> list[str]:
        """The types of the entries that other programs have added."""
        found = shared_file.read(self.path) or self._predecessor()
        entries = other_entries.of_others(found.body) if found and found.body else []
        return [entry["type"] for entry in entries]

    def leave(self) -> None:
        """Removes our conflist permanently, and restores renamed files. Idempotent."""
        if self._is_ours():
            self.path.unlink(missing_ok=True)
        host_files.put_back(self.path.parent)

    def _write(self) -> None:
        found = shared_file.read_whole(self.path)
        if found and (found.content, found.mode) == (self._text, found.safe_mode):
            return
        wanted = other_entries.parse(self._text)
        if found and found.body and wanted and host_files.lists_our_plugin(found.body):
            body = other_entries.with_those_of(found.body, wanted, with_keys=True)
            shared_file.update(self.path, found, body)
            return
        former = found if found and _is_of_weave_net(found) else self._predecessor()
        is_damaged = found and not found.body and host_files.name_aside(self.path).exists()
        if os.path.lexists(self.path) and not (is_damaged or self._is_ours()):
            host_files.set_aside(self.path)
        if former and former.body and wanted:
            body = other_entries.with_those_of(former.body, wanted, with_keys=False)
            shared_file.update(self.path, former, body)
        else:
            replace_file(self.path, self._text, shared_file.USUAL_MODE)

    def _predecessor(self) -> shared_file.Found | None:
        """The conflist under another name whose place ours takes."""
        return None

    def _is_ours(self) -> bool:
        return host_files.is_our_conflist(self.path) or _is(self.path, self._text, 0o644)


@dataclass(frozen=True, slots=True)
class HostFiles:
    """All that a node has on its host."""

    conflist: Conflist
    executable: Path

    def remove_executable(self) -> list[Path]:
        """See `remove_executable`."""
        return remove_executable(self.executable.parent)


def _is_of_weave_net(found: shared_file.Found) -> bool:
    plugins = found.body["plugins"] if found.body else []
    return any(entry["type"] == "weave-net" for entry in plugins)


def _is_copy(path: Path, source: Path) -> bool:
    """This check runs every few seconds. `filecmp` reads the files only after a change."""
    try:
        is_executable = path.lstat().st_mode == stat.S_IFREG | 0o755
        return is_executable and filecmp.cmp(path, source, shallow=False)
    except OSError:
        return False


def _is(path: Path, content: bytes, mode: int) -> bool:
    """Whether it is a regular file, not a link, with this content and mode."""
    try:
        return (
            not path.is_symlink()
            and path.stat().st_mode & 0o777 == mode
            and path.read_bytes() == content
        )
    except OSError:
        return False
