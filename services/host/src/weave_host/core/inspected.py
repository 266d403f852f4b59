"""What names need from `docker inspect` and `podman inspect`, which have the same shape."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from weave_host.core.names import NO_PROJECT, Claim, digest, is_within, qualified

PROJECT_LABEL = "com.docker.compose.project"
_SERVICE_LABEL = "com.docker.compose.service"
# A list with commas. Each item begins with a service and a colon.
_NEEDS_LABEL = "com.docker.compose.depends_on"


@dataclass(frozen=True, slots=True)
class Inspected:
    """A container, running or not."""

    name: str
    is_running: bool
    project: int
    # The names that it keeps for its project, with the domain.
    claimed: frozenset[str]
    # By the name of each network of our driver.
    aliases: Mapping[str, list[str]]
    host_names: list[str]
    # IPv4, in all networks.
    addresses: list[str]
    name_servers: list[str]

    @classmethod
    def of(cls, container: Mapping[str, Any], ours: Collection[str], domain: str) -> Inspected:
        """`ours` are the names of the networks of our driver."""
        config, short_id = container["Config"], container["Id"][:12]
        labels, host = config.get("Labels") or {}, config["Hostname"]
        networks = container["NetworkSettings"].get("Networks") or {}
        # The table knows the short id. Some engines list it and the host name as aliases.
        aliases = {
            network: [each for each in joined.get("Aliases") or () if each not in (short_id, host)]
            for network, joined in networks.items()
        }
        shared = {network: each for network, each in aliases.items() if network in ours}
        name = container["Name"].removeprefix("/")
        whole = f"{host}.{config.get('Domainname', '')}".rstrip(".").lower()
        hosts = [] if host == short_id else [host]
        # A user shares a name with an alias in our network, or with a host name in the domain.
        private = {*hosts, *(each for listed in aliases.values() for each in listed)}
        private -= {name, *(each for listed in shared.values() for each in listed)}
        needed = [each.partition(":")[0] for each in labels.get(_NEEDS_LABEL, "").split(",")]
        own = [labels.get(_SERVICE_LABEL, ""), *needed]
        own += [each for each in private if not is_within(each.lower(), domain)]
        project = labels.get(PROJECT_LABEL)
        return cls(
            name=name,
            is_running=bool(container["State"]["Pid"]),
            project=digest(project) if project else NO_PROJECT,
            claimed=frozenset(_valid(own if project else (), domain)),
            aliases=shared,
            host_names=[*hosts, *([whole] if is_within(whole, domain) else [])],
            addresses=[each["IPAddress"] for each in networks.values() if each.get("IPAddress")],
            name_servers=container["HostConfig"].get("Dns") or [],
        )

    def names_in(self, network: str) -> list[str]:
        """Its names in a network of our driver. The container's name is the first."""
        return list(dict.fromkeys([self.name, *self.aliases.get(network, ()), *self.host_names]))


def claims_of(containers: Iterable[Inspected]) -> set[Claim]:
    """The names that the projects of these containers keep for themselves."""
    return {Claim(each.project, digest(name)) for each in containers for name in each.claimed}


def clashes(
    containers: Iterable[Inspected], names_of: Mapping[int, Collection[int]], domain: str
) -> Iterator[tuple[str, str, str]]:
    """Yields the names that Docker resolves to a container of another Compose project.

    Each result has the container that asks, the name, and the container that Docker answers with.
    `names_of` has the hashed names of each project.
    """
    running = [each for each in containers if each.is_running]
    clients = {(e.project, net): e for e in running if names_of[e.project] for net in e.aliases}
    for stranger in running:
        for network in stranger.aliases:
            names = {digest(each): each for each in _valid(stranger.names_in(network), domain)}
            for (project, its_network), client in clients.items():
                if its_network == network and project != stranger.project:
                    for name in (names[each] for each in names if each in names_of[project]):
                        yield client.name, name.removesuffix(f".{domain}"), stranger.name


def _valid(names: Iterable[str], domain: str) -> Iterator[str]:
    for name in names:
        with contextlib.suppress(ValueError):
            yield qualified(name, domain)
