"""The facts about the cluster: pods, namespaces and nodes.

Pods with the host's network and completed pods are not included. The Kubernetes API does not define
how policies treat the former, and the addresses of the latter may belong to other pods.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_model.prefix import Prefix

Labels = Mapping[str, str]

# No namespace has one of these names. Local pods without an object are in them.
ISOLATED, OPEN = "(isolated)", "(open)"


class Protocol(enum.StrEnum):
    """The protocols that have ports, as Kubernetes names them."""

    TCP = "TCP"
    UDP = "UDP"
    SCTP = "SCTP"


class PodKey(NamedTuple):
    """Namespace and name of a pod."""

    namespace: str
    name: str
    # The peer that published the pod, or its node if it comes from the API server. Empty for this
    # node. So no node can replace the pod of another one by using its name.
    peer: str = ""

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"


class NamedPort(NamedTuple):
    """A port of a container that has a name."""

    name: str
    protocol: Protocol
    number: int


@dataclass(frozen=True, slots=True)
class Pod:
    """A pod with a network of its own. `addresses` are single addresses of any family."""

    key: PodKey
    labels: Labels = field(default_factory=dict)
    addresses: tuple[Prefix, ...] = ()
    ports: tuple[NamedPort, ...] = ()
    # Name of the node; empty while the pod is not scheduled.
    node: str = ""
    # The kubelet's id of the pod. Another pod with the same name has another id.
    uid: str = ""


@dataclass(frozen=True, slots=True)
class Namespace:
    """A namespace and its labels."""

    name: str
    labels: Labels = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Node:
    """A node. `addresses` are those of its status, which policies can name.

    `other_addresses` belong to the same host, as its address in the overlay does.
    Its packets to pods come from `overlay`, which has at most one address of each family.
    """

    name: str
    labels: Labels = field(default_factory=dict)
    addresses: tuple[Prefix, ...] = ()
    other_addresses: tuple[Prefix, ...] = ()
    overlay: tuple[Prefix, ...] = ()
    uid: str = ""
    # The name of its peer in the mesh; empty: unknown.
    peer: str = ""
    # The peer that publishes its pods, according to the API server.
    publisher: PeerName | None = None
    # The kubelet itself says so, as it does until a pod network is installed.
    is_kubelet_unready: bool = False
    is_agent_unready: bool = False
    # The API server has not heard from its kubelet for some time.
    is_kubelet_silent: bool = False

    def has(self, address: Prefix) -> bool:
        """Whether the host itself has this address."""
        return address in (*self.addresses, *self.overlay) or address in self.other_addresses
