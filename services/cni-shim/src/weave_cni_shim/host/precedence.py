"""Finds network configurations that a runtime reads instead of ours.

Runtimes use the first file of the directory by name. A file that an earlier network left there
takes all new pods, although everything here works.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from weave_model.attachment import NETWORK
from weave_runtime.filesystem import host_files

# The file names that libcni reads.
SUFFIXES = (".conf", ".conflist", ".json")

log = logging.getLogger(__name__)


class Precedence:
    """Finds files that sort before our conflist. With `exclusive` it renames them."""

    def __init__(
        self, conflist: Path, *, exclusive: bool = False, applies: Callable[[], bool] = lambda: True
    ) -> None:
        self._applies = applies
        self._conflist = conflist
        self._exclusive = exclusive

    def why_not_first(self) -> str:
        """The file that new pods use instead of ours. Empty: there is none."""
        for path in self._before_ours() if self._applies() else ():
            if not self._exclusive:
                return (
                    f"{path} sorts before {self._conflist.name}, so new pods get another network: "
                    "remove it, or start cni-shim with --exclusive"
                )
            try:
                aside = host_files.set_aside(path)
            except OSError as error:
                return f"{path} sorts before {self._conflist.name}: {error.strerror}"
            log.warning("renamed the configuration of another network", extra={"now": str(aside)})
        return ""

    def _before_ours(self) -> Iterator[Path]:
        try:
            names = sorted(path.name for path in self._conflist.parent.iterdir())
        except OSError:
            return
        for name in names:
            if name >= self._conflist.name:
                return
            path = self._conflist.with_name(name)
            is_folder = path.is_dir() and not path.is_symlink()
            if name.endswith(SUFFIXES) and not is_folder and not leads_to_us(path):
                yield path


def leads_to_us(path: Path) -> bool:
    """Whether a configuration calls our plugin, directly or through a
    meta-plugin such as Multus."""
    try:
        words = set(_words(json.loads(path.read_bytes())))
    except OSError, ValueError, RecursionError:
        return False
    ours = {NETWORK, host_files.EXECUTABLES[0], host_files.CONFLIST, host_files.EARLY_CONFLIST}
    return any(word.rpartition("/")[2] in ours for word in words)


def _words(value: Any) -> Iterator[str]:
    """All texts except names of networks, because another network may have
    the same name as ours."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict):
        for key, each in value.items():
            if key != "name":
                yield from _words(each)
    elif isinstance(value, list):
        for each in value:
            yield from _words(each)
