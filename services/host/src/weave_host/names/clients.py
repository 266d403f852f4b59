"""Finds the container behind the source address of a query."""

from __future__ import annotations

from collections import defaultdict
from ipaddress import IPv4Network, ip_address

from weave_host.containers import Containers
from weave_host.core.addresses import NAME_SERVER
from weave_host.core.inspected import clashes
from weave_host.core.lookup import Client
from weave_host.core.names import MAX_NAMES, NO_PROJECT, UNKNOWN_PROJECT, Table
from weave_host.docker.daemon import Daemon
from weave_host.names.own import OwnNames
from weave_host.network import NAME
from weave_host.podman.bridges import Bridges
from weave_model.attachment import NODE_CONTAINER_ID, PODMAN
from weave_model.errors import Conflict
from weave_model.subnets import origin_of

_HOST = Client(is_host=True)
_OUTSIDER = Client()
_NEWCOMER = Client(project=UNKNOWN_PROJECT)


class Clients:
    """Answers to these addresses never leave the host, so a forged source learns nothing."""

    def __init__(
        self,
        containers: Containers,
        own: OwnNames,
        table: Table,
        docker: Daemon,
        podman: Bridges,
        second_address: str = "",
    ) -> None:
        self.version = 0
        self._own_addresses = NAME_SERVER, second_address
        self._containers = containers
        self._own = own
        self._table = table
        self._docker = docker
        self._podman = podman
        self._known: dict[str, Client] = {}
        self._bridges: dict[IPv4Network, bool] = {}

    def find(self, address: str) -> Client | None:
        """None: this IPv4 address gets no answer."""
        if known := self._known.get(address):
            if known.name_servers is not None:
                return known
            # podman has just started it, perhaps also on a bridge.
            self._podman.read()
            return self._known.get(address)
        if address in self._own_addresses or address.startswith("127."):
            return _HOST
        # dockerd never lists the steps of a build, and Compose has networks of its own.
        if any(ip_address(address) in each for each in self._docker.default_bridge):
            return _OUTSIDER
        return _NEWCOMER if self._is_on_bridge(address, or_internal=False) else None

    def update(self) -> None:
        """Follows a change of the containers."""
        bridges, self._bridges = self._bridges, self._docker.bridges
        known = {
            address: Client(project=each.project)
            for each in self._docker.inspected.values()
            for address in each.addresses
            if each.is_running and self._is_on_bridge(address, or_internal=False)
        }
        keys_of = defaultdict[str, list[str]](list)
        for key in self._containers.attached:
            keys_of[self._own.id_of(key) or key].append(key)
        for container, keys in keys_of.items():
            client = self._joined(container, keys)
            sources = self._containers.details[keys[0]].sources
            bridged = [each for each in sources if self._is_on_bridge(each, or_internal=True)]
            is_host = container == NODE_CONTAINER_ID
            known |= dict.fromkeys([*bridged, *client.ends], _HOST if is_host else client)
        if (known, bridges) != (self._known, self._bridges):
            self._known = known
            self.version += 1

    async def check(self) -> None:
        """Raises Conflict if Docker, which answers first, may lead a container to a stranger."""
        inspected, domain = self._docker.inspected.values(), self._table.domain
        names_of = {each: self._table.names_of(each) for each in {i.project for i in inspected}}
        if found := min(clashes(inspected, names_of, domain), default=None):
            client, name, stranger = found
            raise Conflict(
                f"Docker itself may resolve `{name}` for {client} to {stranger}, which is not of"
                f" its Compose project: use {name}.{domain}, rename the service, or give the"
                " project an isolated subnet"
            )

    def _joined(self, container: str, keys: list[str]) -> Client:
        details, project = self._containers.details[keys[0]], self._own.project(keys[0])
        ends = {address: subnet for key in keys for address, subnet in self._own.ends(key).items()}
        if project > NO_PROJECT and len(details.project_names) < MAX_NAMES:
            # `docker compose down` on another host must not hand a name to a stranger.
            names = self._table.names_of(project).union(details.project_names)
            details.project_names[:] = sorted(names)
        networks = {NAME, *(self._containers.details[key].network.lower() for key in keys)}
        engine = origin_of(self._containers.attached[keys[0]].attachment.key).network
        is_untold = project == UNKNOWN_PROJECT and engine == PODMAN
        return Client(
            ends=ends,
            project=project,
            project_names=frozenset(details.project_names),
            networks=sorted(networks - {""}),
            private=self._podman.names.get(container, {}),
            name_servers=None if is_untold else tuple(details.name_servers),
        )

    def _is_on_bridge(self, address: str, *, or_internal: bool) -> bool:
        source = ip_address(address)
        return any(
            source in bridge and (or_internal or not is_internal)
            for bridge, is_internal in self._bridges.items()
        )
