"""Sets the `FORWARD` policy that dockerd would have set without us.

dockerd chooses `DROP` only if it turns forwarding on itself, and before Docker 28 nothing else
keeps the LAN from its bridges. At a boot the router comes first. So `weave launch` leaves a note if
the host did not forward before the router started.
"""

from __future__ import annotations

import contextlib
import logging
import re
from pathlib import Path

from weave_host import programs

_OPT_OUT = re.compile(
    r'"ip-forward-no-drop"\s*:\s*true|--ip-forward-no-drop(=true)?\x00'
    r'|"ip-forward"\s*:\s*false|--ip-forward=(?i:false|f|0)\x00'
)
# A dockerd that has no rules after this many looks does not use iptables.
_MAX_LOOKS = 240

log = logging.getLogger(__name__)


class ForwardPolicy:
    """Acts at most once for each boot, so a later choice of the administrator stays."""

    def __init__(self, note: Path, root: Path = Path("/")) -> None:
        self._note = note
        self._root = root
        self._pid, self._looks = "", 0

    async def arrange(self) -> None:
        """Does nothing until dockerd has made its rules. Raises DomainError or OSError."""
        if not (self._note.exists() and (pid := self._read("run/docker.pid").strip())):
            return
        self._pid, self._looks = pid, self._looks + 1 if pid == self._pid else 0
        if self._looks > _MAX_LOOKS:
            return
        if "-j DOCKER" not in await programs.run("iptables", "-w", "-S", "FORWARD"):
            return
        options = self._read("etc/docker/daemon.json") + self._read(f"proc/{pid}/cmdline")
        if not _OPT_OUT.search(options):
            await programs.run("iptables", "-w", "-P", "FORWARD", "DROP")
            log.info("set the FORWARD policy to DROP, as Docker does if it turns forwarding on")
        self._note.unlink()

    def _read(self, path: str) -> str:
        with contextlib.suppress(FileNotFoundError):
            return (self._root / path).read_text(errors="replace")
        return ""
