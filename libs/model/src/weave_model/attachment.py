"""Attachments: one interface of one sandbox in one network."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import NewType

from weave_model.prefix import Prefix

ContainerId = NewType("ContainerId", str)

# CNI 1.1 section 2: names of networks and container ids.
_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.\-]*")
# ipam and router use this name for the node's own overlay address, as Weave Net does.
NODE_CONTAINER_ID = ContainerId("weave:expose")
# The network in the conflist of weave-net.
NETWORK = "weave"
# Those of the plugins on plain hosts. Only the router has the workloads of their attachments. For
# Docker the id in the key is random, and the workload's uid is the container's id.
DOCKER, PODMAN = "weave-docker", "weave-podman"
# Linux: IFNAMSIZ without the terminating zero.
MAX_INTERFACE_LENGTH = 15
# These are entries of /proc/sys/net next to those of the interfaces.
_RESERVED_INTERFACES = frozenset({"all", "default"})


@dataclass(frozen=True, slots=True, order=True)
class AttachmentKey:
    """Identifies an attachment in all services. Raises ValueError for names that CNI forbids."""

    network: str
    container_id: ContainerId
    interface: str

    def __post_init__(self) -> None:
        if not _NAME.fullmatch(self.network):
            raise ValueError(f"network name {self.network!r} is not allowed")
        if self.container_id != NODE_CONTAINER_ID and not _NAME.fullmatch(self.container_id):
            raise ValueError(f"container id {self.container_id!r} is not allowed")
        if not is_interface_name(self.interface):
            raise ValueError(f"interface name {self.interface!r} is not allowed")

    def __str__(self) -> str:
        return f"{self.network}/{self.container_id}/{self.interface}"


@dataclass(frozen=True, slots=True)
class Workload:
    """The pod of an attachment, as Kubernetes names it. All fields may be empty."""

    namespace: str = ""
    name: str = ""
    uid: str = ""


@dataclass(frozen=True, slots=True)
class Route:
    """A route inside a sandbox. `gateway` is a single address. None: the destination is on link."""

    destination: Prefix
    gateway: Prefix | None = None


def own_networks(attached: Iterable[str]) -> frozenset[str]:
    """The networks in which the router creates interfaces, given those in which it has some.

    Other plugins can get addresses from weave-ipam, for example a bridge. They create interfaces in
    networks of their own, and the router does not know these.
    """
    return frozenset({NETWORK, *attached})


def is_interface_name(name: str) -> bool:
    """Whether this is a valid interface name (CNI 1.1, CNI_IFNAME)."""
    # The kernel counts bytes, and names may contain bytes that are not valid UTF-8.
    length = len(name.encode("utf-8", "surrogateescape"))
    return (
        0 < length <= MAX_INTERFACE_LENGTH
        and name not in (".", "..")
        and not any(c in "/:\0" or c.isspace() for c in name)
    )


def why_never_an_interface(name: str) -> str:
    """Why the kernel refuses this valid name for an interface. Empty: it accepts the name.

    Only an attach checks this. A detach must accept every name.
    """
    if "%" in name:
        return "the kernel reads % as a pattern"
    return "the kernel keeps this name for itself" if name in _RESERVED_INTERFACES else ""
