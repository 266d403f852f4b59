"""Keeps the network `weave` in dockerd, and learns names and namespaces from its events."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import Iterator
from ipaddress import IPv4Network
from pathlib import Path
from urllib.parse import quote

from weave.types.v1.types_pb2 import Workload
from weave_host.containers import Containers
from weave_host.core.addresses import family
from weave_host.core.names import is_within
from weave_host.docker import api
from weave_host.network import DRIVER, NAME, Item, Network
from weave_host.plugin_server import Json
from weave_model.attachment import DOCKER
from weave_model.errors import Absent, Conflict, DomainError

_PID_FILE = Path("/run/docker.pid")
_EVENTS = {
    "type": ["container", "network"],
    "event": ["start", "die", "rename", "connect", "disconnect", "create", "destroy"],
}


class Daemon:
    """Methods do nothing while dockerd is down. They raise DomainError or OSError."""

    def __init__(self, network: Network, containers: Containers, domain: str) -> None:
        # The subnets of Docker's own bridges.
        self.bridges: list[IPv4Network] = []
        self._network = network
        self._containers = containers
        self._domain = domain
        self._running: dict[str, Json] = {}
        self._has_pid_file = False
        self._needs_network = False
        self._is_reset = False
        self._lock = asyncio.Lock()
        containers.listeners.append(self._note_aliases)

    async def follow(self) -> None:
        """Returns when dockerd is down."""
        if self._was_stopped():
            return
        with contextlib.suppress(ConnectionError):
            async with api.request("GET", f"/events?filters={quote(json.dumps(_EVENTS))}") as news:
                self._was_stopped()
                await self._read_networks()
                listed = [each["Id"] for each in await api.call("GET", "/containers/json")]
                await self._inspect(*{*listed, *self._running})
                async for line in news.lines(api.MAX_BYTES):
                    event = json.loads(line)
                    actor = event["Actor"]
                    if event["Type"] == "container":
                        await self._inspect(actor["ID"])
                    elif container := actor["Attributes"].get("container"):
                        await self._inspect(container)
                    else:
                        await self._read_networks()

    async def arrange(self) -> None:
        """Creates a missing network, and tells the router about containers that have started."""
        async with self._lock:
            for _, item, container, _ in list(self._matches()):
                attachment, path = item.attachment, container["NetworkSettings"]["SandboxKey"]
                workload = Workload(name=container["Name"][1:], uid=container["Id"])
                if attachment.key.network == DOCKER and attachment.workload != workload:
                    with contextlib.suppress(Absent):
                        await self._network.relocate(attachment.key, path, workload)
            if self._needs_network and not self._is_reset and not self._was_stopped():
                with contextlib.suppress(ConnectionError):
                    await self._create_network()

    async def reset(self) -> None:
        """Disconnects all containers from the networks of our driver, and removes these."""
        async with self._lock:
            self._is_reset = True
        with contextlib.suppress(ConnectionError):
            for network in await api.call("GET", "/networks"):
                if network["Driver"] == DRIVER:
                    path = f"/networks/{network['Id']}"
                    for each in (await api.call("GET", path))["Containers"].values():
                        body = {"Container": each["Name"], "Force": True}
                        await api.call("POST", f"{path}/disconnect", body)
                    await self._disconnect_stopped(network["Name"])
                    await api.call("DELETE", path)

    async def _disconnect_stopped(self, name: str) -> None:
        """They have no endpoint, but could not start without their network."""
        for each in await api.call("GET", "/containers/json?all=1"):
            if name in ((each["NetworkSettings"] or {}).get("Networks") or {}):
                with contextlib.suppress(Absent):
                    body = {"Container": each["Id"], "Force": True}
                    await api.call("POST", f"/networks/{quote(name)}/disconnect", body)

    def _was_stopped(self) -> bool:
        """A connection would make systemd start a dockerd again that the user has stopped."""
        exists = _PID_FILE.exists()
        self._has_pid_file |= exists
        return self._has_pid_file and not exists

    async def _read_networks(self) -> None:
        networks = await api.call("GET", "/networks")
        self.bridges = [
            IPv4Network(pool["Subnet"], strict=False)
            for each in networks
            if each["Driver"] == "bridge" and not each["Internal"]
            for pool in each["IPAM"]["Config"] or ()
            if pool.get("Subnet") and family(pool["Subnet"]) == 4
        ]
        self._needs_network = all((n["Name"], n["Driver"]) != (NAME, DRIVER) for n in networks)

    async def _create_network(self) -> None:
        with contextlib.suppress(Absent):
            if (await api.call("GET", f"/networks/{NAME}"))["Driver"] == DRIVER:
                return
            raise Conflict(f"the network has another driver: run `docker network rm {NAME}`")
        subnets = {each.family: each.default_subnet for each in await self._network.families()}
        body = {
            "Name": NAME,
            "Driver": DRIVER,
            "CheckDuplicate": True,
            "EnableIPv4": 4 in subnets,
            "EnableIPv6": 6 in subnets,
            "IPAM": {"Driver": DRIVER, "Config": [{"Subnet": each} for each in subnets.values()]},
        }
        await api.call("POST", "/networks/create", body)

    async def _inspect(self, *ids: str) -> None:
        for each in ids:
            self._running.pop(each, None)
            with contextlib.suppress(Absent):
                container = await api.call("GET", f"/containers/{each}/json")
                if container["State"]["Pid"]:
                    self._running[each] = container
        # Both are repeated at intervals, and their errors are reported then.
        with contextlib.suppress(DomainError):
            await self._containers.refresh()
            await self.arrange()

    def _matches(self) -> Iterator[tuple[str, Item, Json, list[str]]]:
        """Each attachment of a running container, also by `weave attach`, with its aliases."""
        known: dict[str, tuple[Json, list[str]]] = {}
        for container in self._running.values():
            known[container["Id"]] = container, []
            for joined in (container["NetworkSettings"]["Networks"] or {}).values():
                known[joined["EndpointID"]] = container, joined.get("Aliases") or []
        for key, item in self._containers.attached.items():
            word = self._containers.details[key].endpoint or item.attachment.key.container_id
            if word in known:
                yield key, item, *known[word]

    def _note_aliases(self) -> None:
        for key, _, container, aliases in self._matches():
            config = container["Config"]
            host = f"{config['Hostname']}.{config.get('Domainname', '')}".rstrip(".").lower()
            self._containers.details[key].aliases[:] = [
                container["Name"][1:],
                *(each for each in aliases if each != container["Id"][:12]),
                *([host] if is_within(host, self._domain) else []),
            ]
