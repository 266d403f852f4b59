"""The host's side of an attachment: its end of the link, and the operations that open the port."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from weave_model.host_ports import Forward
from weave_model.prefix import Family, Prefix
from weave_model.subnets import subnets_of
from weave_router.core import naming
from weave_router.core.attach.attachments import Phase, Record
from weave_router.core.changes.diff import Add, Change, Operation, Remove, UpdateSets
from weave_router.core.gateways import Gateway, networks_behind
from weave_router.core.state import (
    MAIN_TABLE,
    Binding,
    Element,
    Link,
    LinkKind,
    Neighbour,
    Route,
)

_MAIN = dict.fromkeys(Family, MAIN_TABLE)


@dataclass(frozen=True, slots=True)
class Port:
    """The host end of an attachment. Only an open port has routes and bindings."""

    link: str
    alias: str
    mac: bytes
    addresses: tuple[Prefix, ...]
    mtu: int
    open: bool
    # Further networks that the pod may send for.
    behind: tuple[Prefix, ...] = ()
    # They isolate the pod.
    subnets: tuple[Prefix, ...] = ()
    forwards: frozenset[Forward] = frozenset()


def port(record: Record, gateways: Iterable[Gateway] = ()) -> Port:
    """The port of an attachment."""
    attachment = record.attachment
    return Port(
        link=record.link,
        alias=naming.alias(record.key),
        mac=record.hardware_address,
        addresses=attachment.addresses,
        mtu=record.mtu,
        open=record.phase is Phase.ACTIVE,
        behind=tuple(networks_behind(attachment.workload, gateways)),
        subnets=subnets_of(record.key.network),
        forwards=attachment.forwards,
    )


def link(of: Port) -> Link:
    """The host end. Each one has the gateway's hardware address."""
    return Link(
        of.link,
        LinkKind.VETH,
        naming.GATEWAY_MAC,
        of.mtu,
        alias=of.alias,
        group=naming.POD_GROUP,
        arp=False,
    )


def neighbours(of: Port) -> list[Neighbour]:
    """Permanent entries for the pod's addresses, so the kernel never has to resolve them."""
    return [Neighbour(of.link, address, of.mac) for address in of.addresses]


def routes(
    of: Port, overlay: Iterable[Prefix], tables: Mapping[Family, int] = _MAIN
) -> list[Route]:
    """The routes to the pod's addresses. The host uses its overlay address as the source. `tables`:
    the table of our routes in each family."""
    sources = {address.family: address for address in overlay}
    return [
        Route(
            address,
            table=tables[address.family],
            link=of.link,
            source=sources.get(address.family),
        )
        for address in of.addresses
    ]


def bindings(of: Port) -> dict[str, frozenset[Element]]:
    """Elements of the binding sets, by set."""
    by_set: dict[str, frozenset[Element]] = {}
    for address in of.addresses:
        name = binding_set(address.family)
        by_set[name] = by_set.get(name, frozenset()) | {Binding(of.link, of.mac, address)}
    return by_set


def binding_set(family: Family) -> str:
    """The name of the set with a family's bindings."""
    return f"bindings{family}"


def opening(
    of: Port, overlay: Iterable[Prefix], tables: Mapping[Family, int] = _MAIN
) -> list[Operation]:
    """The operations that open a port. `tables`: see `routes`."""
    return [UpdateSets(added=bindings(of)), *(Add(r) for r in routes(of, overlay, tables))]


def changing(before: Port, after: Port) -> list[Operation]:
    """The operations that turn one port into another with the same link and addresses."""
    operations: list[Operation] = []
    if before.mtu != after.mtu:
        operations.append(Change(link(before), link(after)))
    if before.mac != after.mac:
        pairs = zip(neighbours(before), neighbours(after), strict=True)
        operations += [Change(old, new) for old, new in pairs]
        if after.open:
            operations.append(UpdateSets(removed=bindings(before), added=bindings(after)))
    return operations


def closing(of: Port, tables: Mapping[Family, int] = _MAIN) -> list[Operation]:
    """The operations that close a port, whether it was open or not. `tables`: see `routes`."""
    removals: list[Operation] = [Remove(route) for route in routes(of, (), tables)]
    return [*removals, UpdateSets(removed=bindings(of))]
