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
from weave_host import codec
from weave_host.containers import Containers
from weave_host.core.addresses import family
from weave_host.core.inspected import PROJECT_LABEL, Inspected, claims_of
from weave_host.docker import api
from weave_host.network import DRIVER, NAME, Item, Network, engine_of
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
        # The subnets of Docker's own bridges, each with whether it is internal.
        self.bridges: dict[IPv4Network, bool] = {}
        # Those of the network `bridge`.
        self.default_bridge: list[IPv4Network] = []
        # By id, with the stopped ones of Compose projects. They stay while dockerd is down.
        self.inspected: dict[str, Inspected] = {}
        self._is_listed = False
        self._own_networks: set[str] = set()
        self._network = network
        self._containers = containers
        self._domain = domain
        self._running: dict[str, Json] = {}
        self._has_pid_file = False
        self._needs_network = False
        self._is_reset = False
        self._lock = asyncio.Lock()
        containers.listeners.append(self._note_names)

    async def follow(self) -> None:
        """Returns when dockerd is down."""
        if self._was_stopped():
            return
        with contextlib.suppress(ConnectionError):
            async with api.request("GET", f"/events?filters={quote(json.dumps(_EVENTS))}") as news:
                self._was_stopped()
                await self._read_networks()
                listed = [
                    each["Id"]
                    for each in await api.call("GET", "/containers/json?all=1")
                    if each["State"] != "exited" or PROJECT_LABEL in (each["Labels"] or ())
                ]
                await self._inspect(*{*listed, *self.inspected})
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
                if engine_of(attachment.key) == DOCKER and attachment.workload != workload:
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
        self._own_networks = {each["Name"] for each in networks if each["Driver"] == DRIVER}
        self.bridges = {
            IPv4Network(pool["Subnet"], strict=False): each["Internal"]
            for each in networks
            if each["Driver"] == "bridge"
            for pool in each["IPAM"]["Config"] or ()
            if pool.get("Subnet") and family(pool["Subnet"]) == 4
        }
        self.default_bridge = [
            IPv4Network(pool["Subnet"], strict=False)
            for each in networks
            if each["Name"] == "bridge"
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
            container = None
            with contextlib.suppress(Absent):
                container = await api.call("GET", f"/containers/{each}/json")
            self._running.pop(each, None)
            self.inspected.pop(each, None)
            if container:
                self.inspected[each] = Inspected.of(container, self._own_networks, self._domain)
                if container["State"]["Pid"]:
                    self._running[each] = container
        self._is_listed = True
        # Both are repeated at intervals, and their errors are reported then.
        with contextlib.suppress(DomainError):
            await self._containers.refresh()
            await self.arrange()

    def _matches(self) -> Iterator[tuple[str, Item, Json, str]]:
        """Each attachment of a running container with its network, empty for `weave attach`."""
        known: dict[str, tuple[Json, str]] = {}
        for container in self._running.values():
            known[container["Id"]] = container, ""
            for network, joined in (container["NetworkSettings"]["Networks"] or {}).items():
                known[joined["EndpointID"]] = container, network
        for key, item in self._containers.attached.items():
            word = self._containers.details[key].endpoint or item.attachment.key.container_id
            if word in known:
                yield key, item, *known[word]

    def _note_names(self) -> None:
        details = self._containers.details
        for key, _, container, network in self._matches():
            inspected = self.inspected[container["Id"]]
            details[key].aliases[:] = inspected.names_in(network)
            details[key].network = network
            details[key].project = inspected.project
            details[key].sources[:] = inspected.addresses
        # Until dockerd answers, the claims from before this process hold.
        if self._is_listed:
            del details[""].docker_claims[:]
            details[""].docker_claims.extend(codec.write_claims(claims_of(self.inspected.values())))
