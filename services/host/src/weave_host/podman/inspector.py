"""Asks podman what it does not tell a plugin: the Compose project of a container, and `--dns`."""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
from collections.abc import Iterable

from weave_host import codec, programs
from weave_host.containers import Containers
from weave_host.core.inspected import PROJECT_LABEL, Inspected, claims_of
from weave_host.core.names import NO_PROJECT
from weave_host.network import DRIVER
from weave_host.plugin_server import Json
from weave_model.attachment import PODMAN
from weave_model.errors import DomainError
from weave_model.subnets import origin_of

# A container that is only created or removed causes no news.
_REPEAT_S = 30.0
_RETRY_S = 0.5


class Inspector:
    """Belongs to one event loop."""

    def __init__(self, containers: Containers, domain: str) -> None:
        self._containers = containers
        self._domain = domain
        self._is_due = asyncio.Event()
        self._is_due.set()
        containers.listeners.append(self._notice_newcomers)

    def wake(self) -> None:
        """Something has changed in podman."""
        self._is_due.set()

    async def inspect(self) -> None:
        """Waits for news, and stores what podman says. Raises DomainError or OSError."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_REPEAT_S):
                await self._is_due.wait()
        self._is_due.clear()
        details, attached = self._containers.details, self._attached()
        try:
            ours, found = await self._ask(attached.values()) if shutil.which("podman") else ([], [])
        except DomainError:
            # A container may have been removed between two calls.
            await asyncio.sleep(_RETRY_S)
            self._is_due.set()
            raise
        inspected = {each["Id"]: Inspected.of(each, ours, self._domain) for each in found}
        for key, container in self._attached().items():
            if each := inspected.get(container):
                details[key].project = each.project
                details[key].name_servers[:] = each.name_servers
            elif key in attached:
                # podman does not list the container of a build.
                details[key].project = NO_PROJECT
        del details[""].podman_claims[:]
        details[""].podman_claims.extend(codec.write_claims(claims_of(inspected.values())))
        await self._containers.refresh()

    async def _ask(self, attached: Iterable[str]) -> tuple[list[str], list[Json]]:
        ps = ("podman", "ps", "--all", "--quiet", "--no-trunc")
        of_projects = (await programs.run(*ps, f"--filter=label={PROJECT_LABEL}")).split()
        if others := set(attached).difference(of_projects):
            others.intersection_update((await programs.run(*ps)).split())
        if not (ids := {*of_projects, *others}):
            return [], []
        found = json.loads(await programs.run("podman", "container", "inspect", *ids))
        networks = ("network", "ls", "--quiet", f"--filter=driver={DRIVER}")
        return (await programs.run("podman", *networks)).split() if of_projects else [], found

    def _attached(self) -> dict[str, str]:
        keys = {key: item.attachment.key for key, item in self._containers.attached.items()}
        origins = {text: origin_of(key) for text, key in keys.items()}
        return {text: key.container_id for text, key in origins.items() if key.network == PODMAN}

    def _notice_newcomers(self) -> None:
        if any(not self._containers.details[key].project for key in self._attached()):
            self.wake()
