"""Reads and writes a conflist that other programs edit, too."""

from __future__ import annotations

import json
import logging
import stat
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from weave_cni_shim.core import other_entries
from weave_cni_shim.core.other_entries import Body
from weave_runtime.filesystem.files import replace_file

USUAL_MODE = 0o644
# Some installers write the file in place. It is not whole in the meantime.
_WRITING_S = 0.5
_POLL_S = 0.02

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Found:
    """A file as it is. `body` is None if it is no conflist."""

    content: bytes
    body: dict[str, Any] | None
    mode: int

    @property
    def safe_mode(self) -> int:
        """Its mode, if that is at least as strict as the usual one."""
        return USUAL_MODE if self.mode & ~USUAL_MODE else self.mode


def read(path: Path) -> Found | None:
    """None if there is no regular file that can be read."""
    try:
        mode = path.lstat().st_mode
        content = path.read_bytes() if stat.S_ISREG(mode) else None
    except OSError:
        return None
    if content is None:
        return None
    return Found(content, other_entries.parse(content), stat.S_IMODE(mode))


def read_whole(path: Path) -> Found | None:
    """Like `read`, but blocks for a moment while the file is not JSON."""
    until = time.monotonic() + _WRITING_S
    while (found := read(path)) and not _is_json(found.content) and time.monotonic() < until:
        time.sleep(_POLL_S)
    return found


def update(path: Path, found: Found, body: Body) -> None:
    """Writes only if the meaning differs, because others answer each write. Raises OSError."""
    is_invalid = json.loads(found.content) != found.body
    if is_invalid:
        log.warning("left out an entry without a type", extra={"file": str(path)})
    if is_invalid or body != found.body or found.mode != found.safe_mode:
        replace_file(path, (json.dumps(body, indent=2) + "\n").encode(), found.safe_mode)


def _is_json(content: bytes) -> bool:
    try:
        json.loads(content)
    except ValueError, RecursionError:
        return False
    return True
