"""Reads and writes the values that messages of several services have in common.

These are the messages of `weave.types.v1`, and addresses as text (proto/README.md). A reader of
text takes the name of the field. All readers raise Invalid with the wrong value.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import lru_cache
from socket import AF_INET, AF_INET6, inet_pton
from typing import TYPE_CHECKING, TypeVar

from weave.types.v1 import types_pb2
from weave_model.attachment import AttachmentKey, ContainerId, Route, Workload
from weave_model.errors import DomainError, Invalid
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, format_address
from weave_model.ring import OwnedBlock, RingView

if TYPE_CHECKING:
    from weave.ipam.v1 import ipam_pb2

# CNI sets no limit. ipam and router use the names in keys of their stores.
MAX_NAME_LENGTH = 255
# Three names of Kubernetes have at most 253 bytes each.
MAX_WORKLOAD_BYTES = 1024
# Longer values are cut in error texts.
_MAX_SHOWN = 64
_LENGTHS = {str(length): length for length in range(Family.IPV6.bits + 1)}

T = TypeVar("T")


@contextmanager
def answer_of(service: str) -> Iterator[None]:
    """Around the readers of an answer: an invalid value is not a mistake of our own caller.

    Raises DomainError instead of Invalid.
    """
    try:
        yield
    except Invalid as error:
        raise DomainError(f"{service} answered with an invalid value: {error}") from error


def read_key(message: types_pb2.AttachmentKey) -> AttachmentKey:
    """The key of an attachment."""
    network, container_id = message.network, message.container_id
    if len(network) > MAX_NAME_LENGTH:
        raise Invalid(f"network name {_shown(network)} is longer than {MAX_NAME_LENGTH} characters")
    if len(container_id) > MAX_NAME_LENGTH:
        raise Invalid(
            f"container id {_shown(container_id)} is longer than {MAX_NAME_LENGTH} characters"
        )
    try:
        return AttachmentKey(network, ContainerId(container_id), message.interface)
    except ValueError as error:
        raise Invalid(str(error)) from error


def write_key(key: AttachmentKey) -> types_pb2.AttachmentKey:
    """The key as a message."""
    return types_pb2.AttachmentKey(
        network=key.network, container_id=key.container_id, interface=key.interface
    )


def read_workload(message: types_pb2.Workload) -> Workload:
    """The pod of an attachment."""
    size = message.ByteSize()
    if size > MAX_WORKLOAD_BYTES:
        raise Invalid(f"workload has {size} bytes, more than {MAX_WORKLOAD_BYTES}")
    return Workload(message.namespace, message.name, message.uid)


def write_workload(workload: Workload) -> types_pb2.Workload:
    """The workload as a message."""
    return types_pb2.Workload(namespace=workload.namespace, name=workload.name, uid=workload.uid)


def read_route(message: types_pb2.Route) -> Route:
    """A route inside a sandbox."""
    gateway = read_address(message.gateway, "gateway") if message.gateway else None
    return Route(read_prefix(message.destination, "destination"), gateway)


def write_route(route: Route) -> types_pb2.Route:
    """The route as a message."""
    gateway = write_address(route.gateway) if route.gateway is not None else ""
    return types_pb2.Route(destination=str(route.destination), gateway=gateway)


def read_ring(message: ipam_pb2.RingView) -> RingView:
    """The address ring of one family, as ipam reports it."""
    try:
        blocks = tuple([_owned_block(block.prefix, block.owner) for block in message.blocks])
    except ValueError as error:
        raise Invalid(f"owner: {error}") from error
    return RingView(read_prefix(message.universe, "universe"), blocks)


# Each change sends the whole ring, and nearly all of its blocks are the same as before.
@lru_cache(maxsize=16384)
def _owned_block(prefix: str, owner: str) -> OwnedBlock:
    return OwnedBlock(read_prefix(prefix, "prefix"), PeerName.parse(owner))


def read_all(read: Callable[[str, str], T], texts: Iterable[str], field: str) -> tuple[T, ...]:
    """The values of a repeated field."""
    return tuple([read(text, field) for text in texts])


def read_prefix(text: str, field: str) -> Prefix:
    """An address range: `10.32.0.0/12`. `str()` writes it."""
    family, address, length = _split(text, field)
    try:
        return Prefix(family, address, length)
    except ValueError as error:
        raise Invalid(f"{field}: {error}") from error


def read_host(text: str, field: str) -> Prefix:
    """A single address with its full prefix length: `10.32.0.2/32`. `str()` writes it."""
    host, length = read_interface(text, field)
    if length != host.length:
        address = write_address(host)
        raise Invalid(f"{field}: {text} is not a single address; use {address}/{host.length}")
    return host


def read_interface(text: str, field: str) -> tuple[Prefix, int]:
    """A single address, and the prefix length of its subnet: `10.32.0.2/12`."""
    family, address, length = _split(text, field)
    return Prefix.host(family, address), length


def read_address(text: str, field: str) -> Prefix:
    """A single address without a prefix length: `10.32.0.2`."""
    family, address = _number(text)
    if address is None:
        raise Invalid(f"{field}: {_shown(text)} is not an address, such as 10.32.0.2 or fd00::2")
    return Prefix.host(family, address)


def write_address(address: Prefix) -> str:
    """A single address without its prefix length."""
    return format_address(address.family, address.address)


def read_mac(text: str, field: str) -> bytes:
    """A hardware address: `0a:58:0a:20:00:02`. `hex(":")` writes it."""
    try:
        raw = bytes.fromhex(text.replace(":", ""))
    except ValueError:
        raw = b""
    if len(raw) != 6 or raw.hex(":") != text.lower():
        raise Invalid(
            f"{field}: {_shown(text)} is not a hardware address, such as 0a:58:0a:20:00:02"
        )
    return raw


def _split(text: str, field: str) -> tuple[Family, int, int]:
    """An address and its prefix length."""
    host, _, suffix = text.partition("/")
    family, address = _number(host)
    length = _LENGTHS.get(suffix)
    if address is None or length is None or length > family.bits:
        raise Invalid(
            f"{field}: {_shown(text)} is not an address with a prefix length,"
            " such as 10.32.0.2/32 or fd00::2/128"
        )
    return family, address, length


def _number(text: str) -> tuple[Family, int | None]:
    """The address as a number. None: the text is not an address."""
    is_ipv6 = ":" in text
    family = Family.IPV6 if is_ipv6 else Family.IPV4
    try:
        return family, int.from_bytes(inet_pton(AF_INET6 if is_ipv6 else AF_INET, text), "big")
    except OSError, ValueError:
        return family, None


def _shown(text: str) -> str:
    return repr(text) if len(text) <= _MAX_SHOWN else f"{text[:_MAX_SHOWN]!r}..."


def write_time(unix_s: float) -> str:
    """`2024-03-05T04:11:09Z`. Empty for 0 and below, which stand for no time."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(unix_s)) if unix_s > 0 else ""
