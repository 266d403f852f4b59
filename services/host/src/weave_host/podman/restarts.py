"""Starts the systemd units again in which podman failed because of us.

podman has no daemon. At a boot, `podman-restart.service` tries its containers once, and a unit of
Quadlet ends at systemd's limit of starts.
"""

from __future__ import annotations

import json
import logging
import re
import shutil
import time
from collections.abc import Collection
from pathlib import Path

from weave_host import programs
from weave_host.network import DRIVER, NAME
from weave_host.readiness import Readiness

_AT_BOOT = "podman-restart.service"
# The statuses of single commands do not outlast a reload of systemd.
_PROPERTIES = "--property=ExecStartPre,ExecStart,ExecMainCode,ExecMainStatus"
# There was no main process, or it ended with one of podman's own statuses.
_NOT_STARTED = {"ExecMainCode=0", *(f"ExecMainStatus={each}" for each in (125, 126, 127))}
_NETWORK = re.compile(r"--net(?:work)?[= ]([\w.-]+)")

log = logging.getLogger(__name__)


def is_due(unit: str, shown: str, networks: Collection[str], stopped: Collection[str]) -> bool:
    """Whether podman failed in a unit that needs our `networks` or their `stopped` containers.

    `shown` has the unit's properties, as `systemctl show` prints them.
    """
    if _NOT_STARTED.isdisjoint(shown.splitlines()):
        return False
    if unit == _AT_BOOT:
        return bool(stopped)
    words = shown.split()
    return any(each in networks for each in _NETWORK.findall(shown)) or (
        "start" in words and any(each in stopped for each in words)
    )


class UnitRestarts:
    """Starts a unit once for each recovery, because it may fail for a reason of its own."""

    def __init__(self, readiness: Readiness) -> None:
        self._readiness = readiness
        self._tried: set[str] = set()

    async def arrange(self) -> None:
        """Raises DomainError."""
        if not self._readiness.has_recovered:
            self._tried.clear()
            return
        has_systemd = Path("/run/systemd/system").is_dir()  # noqa: ASYNC240 - /run is in memory
        if not (has_systemd and shutil.which("podman")):
            return
        listed = await _systemctl(
            "list-units", "--failed", "--type=service", "--plain", "--no-legend"
        )
        for unit in {line.split()[0] for line in listed.splitlines()} - self._tried:
            shown = await _systemctl("show", _PROPERTIES, "--", unit)
            if "podman " in shown and is_due(unit, shown, *await _ours(unit)):
                await _systemctl("reset-failed", "--", unit)
                await _systemctl("start", "--no-block", "--", unit)
                log.info("started a unit that had waited for the network", extra={"unit": unit})
            self._tried.add(unit)


async def _ours(unit: str) -> tuple[set[str], set[str]]:
    """Our networks, and the names and ids of their containers that last ran before this boot."""
    listed = await programs.run("podman", "network", "ls", "--quiet", f"--filter=driver={DRIVER}")
    # With the CNI back-end, the network has another driver.
    networks = {NAME, *listed.split()}
    began = await _systemctl("show", "--value", "--property=UserspaceTimestampMonotonic")
    boot = time.time() - time.monotonic() + int(began) / 1e6
    policies = ("always", "unless-stopped") if unit == _AT_BOOT else ()
    filters = (f"--filter=restart-policy={each}" for each in policies)
    containers = json.loads(await programs.run("podman", "ps", "--all", "--format=json", *filters))
    return networks, {
        word
        for each in containers
        if each["StartedAt"] < boot and networks.intersection(each["Networks"] or ())
        for word in (each["Id"], *each["Names"])
    }


async def _systemctl(*words: str) -> str:
    return await programs.run("systemctl", *words)
