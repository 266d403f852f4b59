"""Reads objects of the Kubernetes API as facts and policies.

Pods are numerous and change often. Typed structures skip the fields that are not needed, so a pod
takes 20 us instead of 250.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any, Generic, NamedTuple, TypeVar

import msgspec

from weave_kubernetes.annotations import PUBLISHER
from weave_kubernetes.api import ApiRefused, Page, WatchEvent
from weave_kubernetes.taints import is_not_ready
from weave_model.errors import Invalid
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_policy.facts import NamedPort, Namespace, Node, Pod, PodKey, Protocol
from weave_policy.policy import Parsed, PolicyRef
from weave_policy.sharing import shared, shared_labels
from weave_runtime.network.http_client import HttpError
from weave_runtime.rpc.messages import read_address

R = TypeVar("R")
T = TypeVar("T")

# Containers that start before the others and continue to run.
_SIDECAR = "Always"
# Only different containers can repeat a name. Each repetition costs all policies with that name.
_PORTS_OF_A_NAME = 4
_PROTOCOLS = frozenset(Protocol)
_NO_ADDRESS = frozenset(["Hostname", "InternalDNS", "ExternalDNS"])


class PolicyObject(NamedTuple):
    """A policy as an object of the API server. `generation` counts the changes of its spec."""

    ref: PolicyRef
    uid: str = ""
    generation: int = 0
    # Only for a kind with several versions.
    api_version: str = ""


class FoundPolicy(NamedTuple):
    """A policy with its object. `stage` is the annotation that asks for reports only."""

    parsed: Parsed
    about: PolicyObject
    stage: str


class SeenPod(NamedTuple):
    """A pod, and whether it has the network of its host."""

    pod: Pod
    is_on_host: bool


class _Annotations(msgspec.Struct):
    # The kubelet names a static pod by this, the API server by the uid of its copy.
    mirror: str = msgspec.field(name="kubernetes.io/config.mirror", default="")
    publisher: str = msgspec.field(name=PUBLISHER, default="")


class Metadata(msgspec.Struct, rename="camel"):
    """The fields of an object's metadata that npc needs."""

    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    labels: dict[str, str] | None = None
    annotations: _Annotations | None = None


class _Port(msgspec.Struct, rename="camel"):
    container_port: int
    name: str = ""
    protocol: str = "TCP"


class _Container(msgspec.Struct, rename="camel"):
    ports: list[_Port] | None = None
    restart_policy: str | None = None


class _PodSpec(msgspec.Struct, rename="camel"):
    containers: list[_Container]
    node_name: str = ""
    host_network: bool = False
    init_containers: list[_Container] | None = None


class _PodAddress(msgspec.Struct):
    ip: str = ""


class _PodStatus(msgspec.Struct):
    addresses: list[_PodAddress] | None = msgspec.field(name="podIPs", default=None)


class _PodMetadata(Metadata):
    # One page can have 800,000 labels. They are decoded pod by pod, and packed.
    labels: msgspec.Raw = msgspec.Raw(b"null")  # type: ignore[assignment]


class _Pod(msgspec.Struct):
    metadata: _PodMetadata
    spec: _PodSpec
    status: _PodStatus = msgspec.field(default_factory=_PodStatus)


class _Namespace(msgspec.Struct):
    metadata: Metadata


class _NodeAddress(msgspec.Struct):
    type: str
    address: str


class _Condition(msgspec.Struct):
    type: str = ""
    status: str = ""


class _NodeStatus(msgspec.Struct):
    addresses: list[_NodeAddress] | None = None
    conditions: list[_Condition] | None = None


class _NodeSpec(msgspec.Struct):
    taints: list[dict[str, Any]] | None = None


class _Node(msgspec.Struct):
    metadata: Metadata
    spec: _NodeSpec = msgspec.field(default_factory=_NodeSpec)
    status: _NodeStatus = msgspec.field(default_factory=_NodeStatus)


class _ListMetadata(msgspec.Struct, rename="camel"):
    resource_version: str = ""
    following: str = msgspec.field(name="continue", default="")


class _List(msgspec.Struct, Generic[R]):
    metadata: _ListMetadata
    items: list[R] | None = None


class _Event(msgspec.Struct):
    type: str
    item: msgspec.Raw = msgspec.field(name="object")


class _Versioned(msgspec.Struct):
    metadata: Metadata


class ObjectCodec(Generic[R, T]):
    """Reads objects of one kind; see `weave_kubernetes.follower.Codec`."""

    def __init__(self, raw: type[R], convert: Callable[[R], T]) -> None:
        self._convert = convert
        self._list = msgspec.json.Decoder(_List[raw])  # type: ignore[valid-type]
        self._item = msgspec.json.Decoder(raw)
        self._event = msgspec.json.Decoder(_Event)
        self._versioned = msgspec.json.Decoder(_Versioned)

    def page(self, text: bytes) -> Page[T]:
        """See `Codec`."""
        try:
            page = self._list.decode(text)
            items = list(map(self._convert, page.items or ()))
        except (msgspec.DecodeError, ValueError, KeyError) as error:
            raise HttpError(f"a list cannot be read: {error}") from error
        return Page(items, page.metadata.following, page.metadata.resource_version)

    def event(self, line: bytes) -> WatchEvent[T]:
        """See `Codec`. A bookmark has no object."""
        try:
            event = self._event.decode(line)
            if event.type == "ERROR":
                status = json.loads(bytes(event.item))
                raise ApiRefused(int(status.get("code", 500)), str(status.get("message")))
            if event.type == "BOOKMARK":
                version = self._versioned.decode(event.item).metadata.resource_version
                return WatchEvent(event.type, version, None)  # type: ignore[arg-type]
            raw: Any = self._item.decode(event.item)
            return WatchEvent(event.type, raw.metadata.resource_version, self._convert(raw))
        except (msgspec.DecodeError, ValueError, KeyError) as error:
            raise HttpError(f"an event cannot be read: {error}") from error


def pods(*, are_remote: bool = False) -> ObjectCodec[Any, SeenPod]:
    """Reads pods; those with equal labels or ports share them."""
    read_labels = msgspec.json.Decoder(dict[str, str] | None).decode

    def convert(raw: _Pod) -> SeenPod:
        metadata, labels = raw.metadata, read_labels(raw.metadata.labels) or {}
        node = sys.intern(raw.spec.node_name)
        pod = Pod(
            PodKey(sys.intern(metadata.namespace), metadata.name, node if are_remote else ""),
            shared_labels(tuple(sorted(labels.items()))),
            tuple(hosts(each.ip for each in raw.status.addresses or ())),
            shared(tuple(_named_ports(raw.spec))),
            node,
            (metadata.annotations and metadata.annotations.mirror) or metadata.uid,
        )
        return SeenPod(pod, raw.spec.host_network)

    return ObjectCodec(_Pod, convert)


def namespaces() -> ObjectCodec[Any, Namespace]:
    """Reads namespaces."""
    return ObjectCodec(
        _Namespace, lambda raw: Namespace(raw.metadata.name, raw.metadata.labels or {})
    )


def nodes() -> ObjectCodec[Any, Node]:
    """Reads nodes."""

    def convert(raw: _Node) -> Node:
        listed = (each for each in raw.status.addresses or () if each.type not in _NO_ADDRESS)
        addresses = tuple(hosts(each.address for each in listed))
        return Node(
            raw.metadata.name,
            raw.metadata.labels or {},
            addresses,
            uid=raw.metadata.uid,
            publisher=_publisher(raw.metadata),
            is_kubelet_unready=_Condition("Ready", "False") in (raw.status.conditions or ()),
            is_kubelet_silent=_Condition("Ready", "Unknown") in (raw.status.conditions or ()),
            is_agent_unready=any(map(is_not_ready, raw.spec.taints or ())),
        )

    return ObjectCodec(_Node, convert)


def any_objects() -> ObjectCodec[Any, Metadata]:
    """Reads the metadata of objects of any kind."""
    return ObjectCodec(_Versioned, lambda raw: raw.metadata)


def hosts(texts: Iterable[str]) -> Iterator[Prefix]:
    """Ignores what is not an address. The API server does not check all of them, and one wrong text
    must not hide the other objects."""
    for text in texts:
        with suppress(Invalid):
            yield read_address(text.strip(), "address")


def _publisher(metadata: Metadata) -> PeerName | None:
    with suppress(ValueError):
        if metadata.annotations and metadata.annotations.publisher:
            return PeerName.parse(metadata.annotations.publisher)
    return None


def _named_ports(spec: _PodSpec) -> Iterable[NamedPort]:
    sidecars = (each for each in spec.init_containers or () if each.restart_policy == _SIDECAR)
    counts: dict[str, int] = {}
    for container in (*spec.containers, *sidecars):
        for port in container.ports or ():
            if port.name and port.protocol in _PROTOCOLS:
                counts[port.name] = counts.get(port.name, 0) + 1
                if counts[port.name] <= _PORTS_OF_A_NAME:
                    yield NamedPort(port.name, Protocol(port.protocol), port.container_port)
