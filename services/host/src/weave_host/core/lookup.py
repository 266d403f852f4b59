"""What a name means to one client.

- A client finds only addresses that it can reach.
- A name that its Compose project has claimed leads only into that project.
- Only a client that has joined the network finds a name without the domain.
- A name with dots may also exist outside. The outside then wins, unless the container is of the
  client's project or isolated subnet. So a host cannot take a public name from the others.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from itertools import islice

from weave_host.core.addresses import family
from weave_host.core.names import (
    MAX_NAMES,
    NO_PROJECT,
    SELF,
    UNKNOWN_PROJECT,
    Entry,
    Table,
    digest,
    is_within,
)

_PODMAN_DOMAIN = "dns.podman"


@dataclass(frozen=True, slots=True)
class Client:
    """The sender of a query. The default is a container that has not joined the network."""

    # Its addresses in the network, each with its isolated subnet or an empty text.
    ends: Mapping[str, str] = field(default_factory=dict)
    is_host: bool = False
    project: int = NO_PROJECT
    # Hashes of the names that its project has had while it ran, also those of removed services.
    project_names: Collection[int] = ()
    # Docker also resolves CONTAINER.NETWORK.
    networks: Collection[str] = ()
    # The addresses of each name in its other podman networks.
    private: Mapping[str, Sequence[str]] = field(default_factory=dict)
    # Those that it has chosen. None: its engine has not told them yet.
    name_servers: Sequence[str] | None = ()


class Kind(enum.Enum):
    """Who has the answer."""

    # Without values the name does not exist.
    OURS = enum.auto()
    OUTSIDE = enum.auto()
    OURS_UNLESS_OUTSIDE = enum.auto()
    # It depends on something that this host does not know yet.
    UNKNOWN = enum.auto()


@dataclass(frozen=True, slots=True)
class Found:
    """`values` are addresses of both families, or one name for an address."""

    kind: Kind
    values: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Lookup:
    """`ranges` are those of the containers. `is_complete`: the table has the names of all peers."""

    table: Table
    ranges: Sequence[IPv4Network | IPv6Network]
    is_complete: bool
    client: Client

    def addresses(self, asked: str) -> Found:
        """For a name in lower case without the final dot."""
        client, domain = self.client, self.table.domain
        is_full = is_within(asked, domain)
        if client.private and is_within(asked, _PODMAN_DOMAIN):
            return Found(
                Kind.OURS, client.private.get(asked.removesuffix(f".{_PODMAN_DOMAIN}"), ())
            )
        if asked in client.private:
            return Found(Kind.OURS, client.private[asked])
        if is_full:
            return self._of_containers(asked)
        if not (client.ends or client.is_host):
            # It may be about to join.
            may_join = client.project == UNKNOWN_PROJECT and any(self._entries(f"{asked}.{domain}"))
            return Found(Kind.UNKNOWN if may_join else Kind.OUTSIDE)
        for network in client.networks:
            if asked.endswith(f".{network}"):
                found = self._of_containers(f"{asked.removesuffix(network)}{domain}")
                if found.values or found.kind is Kind.UNKNOWN:
                    return found
        return self._without_domain(asked)

    def name(self, address: str) -> Found:
        """The one name of an address: that of its container, or else the longest."""
        if entries := list(self._entries(address)):
            first = min(entries, key=lambda each: (not each.primary, -len(each.name), each.name))
            return Found(Kind.OURS, [first.name])
        for name, addresses in self.client.private.items():
            if address in addresses:
                return Found(Kind.OURS, [name])
        if any(ip_address(address) in each for each in self.ranges):
            return Found(Kind.OURS if self.is_complete else Kind.UNKNOWN)
        return Found(Kind.OUTSIDE)

    def _without_domain(self, asked: str) -> Found:
        name = f"{asked}.{self.table.domain}"
        found = self._of_containers(name)
        if "." not in asked:
            is_free = found.kind is Kind.OURS and not found.values and not self._is_own(name)
            return Found(Kind.OUTSIDE) if is_free else found
        entries = list(self._entries(name))
        if not entries:
            return Found(Kind.OUTSIDE)
        if found.kind is Kind.UNKNOWN or self.client.project == UNKNOWN_PROJECT:
            return Found(Kind.UNKNOWN)
        if not found.values:
            return Found(Kind.OUTSIDE)
        is_near = any(
            each.subnet or each.project == self.client.project != NO_PROJECT for each in entries
        )
        return found if is_near else Found(Kind.OURS_UNLESS_OUTSIDE, found.values)

    def _of_containers(self, name: str) -> Found:
        project, entries = self.client.project, list(self._entries(name))
        # A resolver tries the search domains of podman's networks in random order.
        private = self.client.private.get(name.removesuffix(f".{self.table.domain}"), ())
        if project == UNKNOWN_PROJECT and self.table.is_claimed(digest(name)):
            return Found(Kind.UNKNOWN)
        if private:
            entries = [each for each in entries if each.project == project > NO_PROJECT]
        elif self._is_own(name):
            entries = [each for each in entries if each.project == project]
        values = list(dict.fromkeys(each.address for each in entries)) or private
        # A document that is still to come may have the name, or a claim of it.
        is_foreign = project != NO_PROJECT and any(each.project != project for each in entries)
        if not self.is_complete and (is_foreign or not values):
            return Found(Kind.UNKNOWN)
        return Found(Kind.OURS, values)

    def _is_own(self, name: str) -> bool:
        hashed, client = digest(name), self.client
        return hashed in client.project_names or hashed in self.table.names_of(client.project)

    def _entries(self, word: str) -> Iterator[Entry]:
        reached = (entry for entry, peer in self.table.find(word) if self._reaches(entry, peer))
        return islice(reached, MAX_NAMES)

    def _reaches(self, entry: Entry, peer: str) -> bool:
        ends = self.client.ends
        if not ends:
            return not entry.subnet or (self.client.is_host and peer == SELF)
        target = ip_address(entry.address)
        if not entry.subnet and self.ranges and not any(target in each for each in self.ranges):
            return True
        return any(
            family(source) == target.version
            and (not subnet or target in ip_network(subnet))
            and (not entry.subnet or ip_address(source) in ip_network(entry.subnet))
            for source, subnet in ends.items()
        )
