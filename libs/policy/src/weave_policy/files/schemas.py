"""The fields of policies as their APIs define them, with the checks of the API server.

NetworkPolicy is networking.k8s.io/v1, ClusterNetworkPolicy policy.networking.k8s.io/v1beta1.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Annotated, Any, Literal

import msgspec

from weave_policy.files import kubernetes_names as names
from weave_policy.network_policy import parse_block
from weave_policy.selector import parse_selector

_Port = Annotated[int, msgspec.Meta(ge=1, le=65535)]
_SOME = msgspec.Meta(min_length=1, max_length=25)
_FEW = msgspec.Meta(max_length=25)
_DOMAIN_LABEL = "[a-zA-Z0-9]([-a-zA-Z0-9_]*[a-zA-Z0-9])?"
_DOMAIN = re.compile(rf"(\*\.)?({_DOMAIN_LABEL}\.)+{_DOMAIN_LABEL}\.?")
_MAX_ANNOTATIONS = 256 << 10


# The keys and positions that lead to a value.
Path = tuple[str | int, ...]


class BelowError(ValueError):
    """A check of an object has failed at a value in it. msgspec knows only the object's path."""

    def __init__(self, text: str, path: Path) -> None:
        super().__init__(text)
        self.path = path


@contextmanager
def _at(*path: str | int) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise BelowError(str(error), path) from error


class _Object(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """A part of an object in which only known fields may be."""


class _Expression(_Object):
    key: str
    operator: str
    values: list[Any] = []


class _Selector(_Object):
    """In a custom resource the API server checks only the types."""

    match_labels: dict[str, Any] = {}
    match_expressions: list[_Expression] = []

    def __post_init__(self) -> None:
        for path, key, value in self.pairs():
            with _at(*path):
                names.check_text(key, value)

    def pairs(self) -> Iterator[tuple[Path, str, Any]]:
        """Each key with each of its values."""
        for key, value in self.match_labels.items():
            yield ("matchLabels", key), key, value
        for at, each in enumerate(self.match_expressions):
            for value in each.values or [""]:
                yield ("matchExpressions", at), each.key, value


class _CheckedSelector(_Selector):
    def __post_init__(self) -> None:
        for path, key, value in self.pairs():
            with _at(*path):
                names.check_labels({key: value})
        if self.match_expressions:
            parse_selector(msgspec.to_builtins(self))


class _IpBlock(_Object):
    cidr: str
    holes: list[str] | None = msgspec.field(name="except", default=None)

    def __post_init__(self) -> None:
        with _at("cidr"):
            block = _network(self.cidr)
        for at, text in enumerate(self.holes or ()):
            with _at("except", at):
                each = _network(text)
                if each.network_address not in block or each.prefixlen <= block.prefixlen:
                    raise ValueError(f"the exception {each} is not a part of {block}")


class _NetworkPeer(_Object):
    pod_selector: _CheckedSelector | None = None
    namespace_selector: _CheckedSelector | None = None
    ip_block: _IpBlock | None = None

    def __post_init__(self) -> None:
        has_pods = self.pod_selector is not None or self.namespace_selector is not None
        if has_pods is (self.ip_block is not None):
            raise ValueError("a peer has either an ipBlock or selectors")


class _NetworkPort(_Object):
    protocol: Literal["TCP", "UDP", "SCTP"] = "TCP"
    port: _Port | str | None = None
    end_port: _Port | None = None

    def __post_init__(self) -> None:
        if isinstance(self.port, str):
            with _at("port"):
                names.check_port_name(self.port)
        if self.end_port and not (isinstance(self.port, int) and self.port <= self.end_port):
            text = f"endPort {self.end_port} needs a port number that is not higher"
            raise BelowError(text, ("endPort",))


class _Ingress(_Object):
    peers: list[_NetworkPeer] | None = msgspec.field(name="from", default=None)
    ports: list[_NetworkPort] | None = None


class _Egress(_Object):
    peers: list[_NetworkPeer] | None = msgspec.field(name="to", default=None)
    ports: list[_NetworkPort] | None = None


class _NetworkSpec(_Object):
    pod_selector: _CheckedSelector | None = None
    policy_types: Annotated[list[Literal["Ingress", "Egress"]], msgspec.Meta(max_length=2)] = []
    ingress: list[_Ingress] | None = None
    egress: list[_Egress] | None = None


class _Metadata(_Object):
    name: str
    namespace: str = ""
    labels: dict[str, Any] = {}
    annotations: dict[str, Any] = {}
    generate_name: str = ""
    self_link: str = ""
    uid: str = ""
    resource_version: str = ""
    generation: int = 0
    creation_timestamp: datetime | None = None
    deletion_timestamp: datetime | None = None
    deletion_grace_period_seconds: int = 0
    finalizers: list[str] = []
    owner_references: list[dict[str, Any]] = []
    managed_fields: list[dict[str, Any]] = []

    def __post_init__(self) -> None:
        with _at("name"):
            names.check_name(self.name)
        for key, value in self.labels.items():
            with _at("labels", key):
                names.check_labels({key: value})
        for key, value in self.annotations.items():
            with _at("annotations", key):
                names.check_key(key.lower())
                names.check_text(key, value)
        if sum(len(key + value) for key, value in self.annotations.items()) > _MAX_ANNOTATIONS:
            raise ValueError(f"the annotations have more than {_MAX_ANNOTATIONS >> 10} KiB")


class _Resource(_Object):
    api_version: str
    kind: str
    metadata: _Metadata


class NetworkPolicy(_Resource):
    """An object of this kind."""

    spec: _NetworkSpec | None = None


class _Pods(_Object):
    pod_selector: _Selector
    namespace_selector: _Selector | None = None


class _PodsPeer(_Object):
    namespaces: _Selector | None = None
    pods: _Pods | None = None

    def __post_init__(self) -> None:
        _require_one(self)


class _EgressPeer(_PodsPeer):
    nodes: _Selector | None = None
    networks: Annotated[list[str], _SOME] | None = None
    domain_names: Annotated[list[str], _SOME] | None = None

    def __post_init__(self) -> None:
        _require_one(self)
        for at, block in enumerate(self.networks or ()):
            with _at("networks", at):
                parse_block(block)
                if _network(block).network_address != ipaddress.ip_interface(block).ip:
                    raise ValueError(f"{block!r} has host bits: write {_network(block)}")
        for at, name in enumerate(self.domain_names or ()):
            if not _DOMAIN.fullmatch(name):
                forms = "example.org or *.example.org, with two or more labels in ASCII"
                text = f"{name!r:.80} is not a domain name such as {forms}"
                raise BelowError(text, ("domainNames", at))
        listed = self.networks or self.domain_names or []
        if twice := [each for each in listed if listed.count(each) > 1]:
            raise ValueError(f"{twice[0]!r} is listed twice")


class _Range(_Object):
    start: _Port
    end: _Port

    def __post_init__(self) -> None:
        if self.start >= self.end:
            raise ValueError(f"the end {self.end} is not above the start {self.start}")


class _DestinationPort(_Object):
    number: _Port | None = None
    range: _Range | None = None

    def __post_init__(self) -> None:
        _require_one(self)


class _Ports(_Object):
    destination_port: _DestinationPort


class _Protocol(_Object):
    tcp: _Ports | None = None
    udp: _Ports | None = None
    sctp: _Ports | None = None
    destination_named_port: str | None = None

    def __post_init__(self) -> None:
        _require_one(self)


class _ClusterRule(_Object, kw_only=True):
    action: Literal["Accept", "Deny", "Pass"]
    name: Annotated[str, msgspec.Meta(max_length=100)] = ""
    protocols: Annotated[list[_Protocol], _SOME] | None = None


class _ClusterIngress(_ClusterRule, kw_only=True):
    peers: Annotated[list[_PodsPeer], _SOME] = msgspec.field(name="from")


class _ClusterEgress(_ClusterRule, kw_only=True):
    peers: Annotated[list[_EgressPeer], _SOME] = msgspec.field(name="to")

    def __post_init__(self) -> None:
        is_named = any(each.destination_named_port is not None for each in self.protocols or ())
        if is_named and any(peer.pods is None and peer.namespaces is None for peer in self.peers):
            raise ValueError("destinationNamedPort needs pods or namespaces as peers")


class _ClusterSpec(_Object):
    tier: Literal["Admin", "Baseline"]
    priority: Annotated[int, msgspec.Meta(ge=0, le=1000)]
    subject: _PodsPeer
    ingress: Annotated[list[_ClusterIngress], _FEW] = []
    egress: Annotated[list[_ClusterEgress], _FEW] = []


class ClusterNetworkPolicy(_Resource):
    """An object of this kind."""

    spec: _ClusterSpec
    status: dict[str, Any] = {}


def _network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    if not text.partition("/")[2].isdigit() or "%" in text:
        raise ValueError(f"{text!r:.80} is not a CIDR; one address ends in /32 or /128")
    # The API server only warns about leading zeros.
    return ipaddress.ip_network(re.sub(r"\b0+(?=\d)", "", text), strict=False)


def _require_one(part: msgspec.Struct) -> None:
    fields = msgspec.structs.fields(part)
    given = [each.encode_name for each in fields if getattr(part, each.name) is not None]
    if len(given) != 1:
        known = ", ".join(each.encode_name for each in fields)
        raise ValueError(f"exactly one of {known} is needed, found {', '.join(given) or 'none'}")
