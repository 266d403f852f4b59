"""What a range of pods would hide of a host's network. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace

from weave_model.prefix import Prefix, format_address, overlap
from weave_model.problem import Problem, Severity

# Default routes contain every range. So do the two halves that VPN clients use in their place.
_MAX_DEFAULT_LENGTH = 1
_OTHER_RANGE = (
    "set ipam.ranges to a range that the nodes do not use; if weave-net serves other nodes "
    "already, uninstall it first"
)


@dataclass(frozen=True, slots=True)
class HostNetwork:
    """Without the routes and addresses of weave-net."""

    # Each with the name of its device, which may be empty.
    routes: tuple[tuple[Prefix, str], ...] = ()
    # The addresses of the host itself, and of its gateways.
    addresses: tuple[Prefix, ...] = ()
    name_servers: tuple[Prefix, ...] = ()


def find(
    ranges: Collection[Prefix], host: HostNetwork, services: Collection[Prefix] = ()
) -> Problem | None:
    """The first clash. A wider route is none, because pods only take a part of it."""
    found = (problem for each in ranges for problem in _clashes(each, host, services))
    return next(found, None)


def find_blocking(
    ranges: Collection[Prefix], host: HostNetwork, services: Collection[Prefix]
) -> Problem | None:
    """The first clash that a node cannot live with. One reachable name server is enough."""
    hidden = (find(ranges, HostNetwork(name_servers=(n,)), services) for n in host.name_servers)
    return find(ranges, host if all(hidden) else replace(host, name_servers=()), services)


def is_routed(cidr: Prefix, host: HostNetwork) -> bool:
    """Whether a route other than the default one leads to addresses of this CIDR."""
    return any(to.length > _MAX_DEFAULT_LENGTH and to.overlaps(cidr) for to, _ in host.routes)


def hidden_name_servers(
    cidr: Prefix, name_servers: Collection[Prefix], services: Collection[Prefix]
) -> Iterator[str]:
    """One sentence for each. The addresses of Services stay reachable."""
    for each in name_servers:
        if cidr.contains(each) and not overlap([each], services):
            yield f"the range {cidr} contains {_bare(each)}, a name server of this node"


def _clashes(cidr: Prefix, host: HostNetwork, services: Collection[Prefix]) -> Iterator[Problem]:
    for to, link in sorted(host.routes):
        if cidr.contains(to):
            where = f" by {link}" if link else ""
            yield _problem(
                "route-overlap",
                f"Network {cidr} overlaps with existing route {to} on host{where}",
                f"If a former pod network has left it, reboot this node. Otherwise {_OTHER_RANGE}",
            )
    remedy = _OTHER_RANGE[0].upper() + _OTHER_RANGE[1:]
    for each in host.addresses:
        if cidr.contains(each) and not overlap([each], services):
            cause = f"the range {cidr} contains {_bare(each)}, which this node or its gateway has"
            yield _problem("route-overlap", cause, remedy)
    for cause in hidden_name_servers(cidr, host.name_servers, services):
        yield _problem("name-server-hidden", cause, remedy)


def _problem(kind: str, cause: str, remedy: str) -> Problem:
    cause += ", so weave-net has changed nothing here"
    return Problem("gossip", kind, Severity.ERROR, cause, remedy)


def _bare(address: Prefix) -> str:
    return format_address(address.family, address.address)
