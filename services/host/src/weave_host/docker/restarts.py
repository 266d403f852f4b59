"""Starts the containers again that dockerd could not restart because of us.

dockerd tries once, at its own start or after a container has ended. It keeps the error until the
next start that succeeds.
"""

from __future__ import annotations

import contextlib
import json
import logging
import re
from collections.abc import Collection
from pathlib import Path
from urllib.parse import quote

from weave_host.docker import api
from weave_host.network import DRIVER
from weave_host.plugin_server import Json
from weave_host.readiness import PASSING, Readiness
from weave_model.errors import Absent, DomainError

# Without it, a connection would make systemd start a dockerd that the user has stopped.
_PID_FILE = Path("/run/docker.pid")
# The other two are dockerd's words for a plugin that does not answer.
_OUR_FAULT = re.compile(rf'{PASSING}|plugin "{DRIVER}" not found|{DRIVER}\.sock')
# dockerd waits 5 s for a container whose namespace or link another one needs.
_CAME_EARLY = re.compile("non running container|is not running")
_EXITED = f"/containers/json?all=1&filters={quote(json.dumps({'status': ['exited']}))}"
_SHARED_NAMESPACES = ("NetworkMode", "PidMode", "IpcMode")

log = logging.getLogger(__name__)


def is_due(container: Json, attached: Collection[str]) -> bool:
    """Whether a container should run, and failed for us or for one of the `attached` containers.

    Each policy restarts after a failed start. A container that never ran is not `exited`.
    """
    state, options = container["State"], container["HostConfig"]
    if state["Status"] != "exited" or options["RestartPolicy"]["Name"] in ("", "no"):
        return False
    modes = (options.get(mode, "").partition(":") for mode in _SHARED_NAMESPACES)
    needed = {
        *(name for kind, _, name in modes if kind == "container"),
        *(link.partition(":")[0].lstrip("/") for link in options.get("Links") or ()),
    }
    came_early = _CAME_EARLY.search(state["Error"]) and not needed.isdisjoint(attached)
    return bool(came_early or _OUR_FAULT.search(state["Error"]))


class ContainerRestarts:
    """Looks only after trouble or a start of dockerd: a host may have many stopped containers."""

    def __init__(self, readiness: Readiness) -> None:
        self._readiness = readiness
        # The dockerd whose containers are all as they should be.
        self._checked = ""

    async def arrange(self) -> None:
        """Raises DomainError or OSError."""
        if self._readiness.has_recovered:
            self._checked = ""
        with contextlib.suppress(ConnectionError, FileNotFoundError):
            pid = _PID_FILE.read_text()  # noqa: ASYNC240 - /run is in memory
            if pid == self._checked or self._readiness.reason:
                return
            attached = await _attached()
            exited = await api.call("GET", _EXITED)
            # A started container may be what another one has waited for.
            if not any([await _start_if_due(each["Id"], attached) for each in exited]):
                self._checked = pid


async def _attached() -> set[str]:
    """The ids and names of the running containers on our networks."""
    ours = {each["Name"] for each in await api.call("GET", "/networks") if each["Driver"] == DRIVER}
    return {
        word.lstrip("/")
        for each in await api.call("GET", "/containers/json")
        if ours.intersection((each["NetworkSettings"] or {}).get("Networks") or ())
        for word in (each["Id"], *each["Names"])
    }


async def _start_if_due(container_id: str, attached: Collection[str]) -> bool:
    try:
        container = await api.call("GET", f"/containers/{container_id}/json")
    except Absent:
        return False
    if not is_due(container, attached):
        return False
    name = container["Name"][1:]
    try:
        await api.call("POST", f"/containers/{container_id}/start")
    except DomainError as error:
        log.warning("could not start a container", extra={"container": name, "reason": str(error)})
        return False
    log.info("started a container that had waited for the network", extra={"container": name})
    return True
