"""Finds the addresses of this node that peers can reach: the source addresses of its routes."""

from __future__ import annotations

import ipaddress
import logging
import socket
from collections.abc import Callable, Collection, Iterable, Sequence

from weave_model.prefix import Prefix, address_text
from weave_model.target import Target
from weave_netlink import addresses as device_addresses
from weave_netlink.socket import NetlinkSocket

log = logging.getLogger(__name__)

# Addresses of documentation ranges (RFC 5737, RFC 3849). Only the default route leads there.
_ANYWHERE = {socket.AF_INET: "192.0.2.1", socket.AF_INET6: "2001:db8::1"}
# Any port works: to connect a datagram socket only looks up the route and sends nothing.
_ANY_PORT = 9


class Underlay:
    """The addresses of this node: the configured ones, or those of the current routes.

    `configured` is called at each lookup, because a Node can get other addresses.
    """

    def __init__(
        self,
        configured: Callable[[], Sequence[bytes]],
        targets: Iterable[Target],
        avoided: Collection[bytes] = (),
    ) -> None:
        """`avoided`: addresses that may move to another node."""
        self._avoided = avoided
        self._configured = configured
        self._destinations = [target.host for target in targets if target.is_address]
        self._was_told = False

    def find(self) -> tuple[bytes, ...]:
        """The addresses, preferred first. Logs once when there are none."""
        found = tuple(self._configured()) or tuple(find_underlay_addresses(self._destinations))
        if not found and not self._was_told:
            log.warning("no address found that peers can reach: set --underlay-address")
        self._was_told = not found
        return tuple(_instead(a, self._avoided) if a in self._avoided else a for a in found)


def show_addresses(addresses: Iterable[bytes]) -> str:
    """The addresses as text."""
    return " ".join(map(address_text, addresses))


def find_underlay_addresses(targets: Iterable[str]) -> list[bytes]:
    """The source addresses of the routes to the first target of each family, or of default routes.

    `targets` are IP addresses. The result has at most one address per family, IPv4 first. Loopback
    and link-local addresses are left out.
    """
    wanted: dict[socket.AddressFamily, list[str]] = {socket.AF_INET: [], socket.AF_INET6: []}
    for target in targets:
        family = socket.AF_INET6 if ":" in target else socket.AF_INET
        wanted[family].append(target)
    found = []
    for family, addresses in wanted.items():
        for destination in (*addresses[:1], _ANYWHERE[family]):
            source = _source_towards(family, destination)
            if source is not None:
                found.append(source)
                break
    return found


def _instead(address: bytes, avoided: Collection[bytes]) -> bytes:
    """The most similar other address of the same device. Without one, the address stays."""
    with NetlinkSocket() as kernel:
        listed = filter(None, map(device_addresses.decode, kernel.dump(device_addresses.dump())))
        found = [each for each in listed if each.scope == device_addresses.SCOPE_GLOBAL]
    unwanted = Prefix.from_bytes(address, len(address) * 8)
    devices = {each.index for each in found if each.address == unwanted}
    others = [
        each.address
        for each in found
        if each.index in devices
        and each.address.family is unwanted.family
        and each.address.to_bytes() not in avoided
    ]
    return min(others, key=lambda a: a.address ^ unwanted.address, default=unwanted).to_bytes()


def _source_towards(family: socket.AddressFamily, destination: str) -> bytes | None:
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((destination, _ANY_PORT))
            address = ipaddress.ip_address(probe.getsockname()[0].partition("%")[0])
    except OSError:
        # No such family or no route.
        return None
    if address.is_loopback or address.is_unspecified or address.is_link_local:
        return None
    return address.packed
