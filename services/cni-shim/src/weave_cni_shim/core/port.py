"""The values that the steps of an attach exchange."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from weave_cni_shim.core.address import InterfaceAddress
from weave_model.attachment import AttachmentKey, Route, Workload
from weave_model.host_ports import HostPort
from weave_model.prefix import Prefix


@dataclass(frozen=True, slots=True)
class Allocated:
    """Addresses of an attachment, and the generation that puts ADD and DEL in order."""

    addresses: tuple[InterfaceAddress, ...]
    generation: int
    # The attachment had these addresses before the request.
    existed: bool = False
    # The other results of another IPAM plugin. Routes None: it gave none.
    routes: tuple[Route, ...] | None = None
    dns: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Port:
    """The interface to create in the sandbox."""

    key: AttachmentKey
    netns: str
    # /32 and /128.
    addresses: tuple[Prefix, ...]
    generation: int
    workload: Workload
    # None: default routes. Empty: no routes.
    routes: tuple[Route, ...] | None = None
    mtu: int = 0
    mac: bytes = b""
    # They give the addresses their prefix lengths. Pods have none.
    subnets: tuple[Prefix, ...] = ()
    host_ports: tuple[HostPort, ...] = ()


@dataclass(frozen=True, slots=True)
class PreparedPort:
    """The interface in the sandbox. Its port is closed until it is activated,
    unless `is_open` is true."""

    host_interface: str
    host_mac: bytes
    mac: bytes
    mtu: int
    routes: tuple[Route, ...]
    # One per address.
    gateways: tuple[Prefix, ...]
    is_open: bool = False


@dataclass(frozen=True, slots=True)
class LiveAttachment:
    """An attachment that the router has."""

    key: AttachmentKey
    # False: its network namespace is gone, so it is certainly dead.
    sandbox_exists: bool
    # False: the port was never opened, or its interface is gone.
    is_open: bool
