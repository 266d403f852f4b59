"""The fields of policies as their APIs define them, with the checks of the API server.

NetworkPolicy is networking.k8s.io/v1, ClusterNetworkPolicy policy.networking.k8s.io/v1alpha2.
"""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from weave_npc.core.policies.network_policy import parse_block
from weave_npc.core.selector import parse_selector

_Port = Annotated[int, msgspec.Meta(ge=1, le=65535)]
_Name = Annotated[str, msgspec.Meta(min_length=1, max_length=253)]
# It needs a letter, so "80" in quotes is not a port.
_PortName = Annotated[str, msgspec.Meta(max_length=15, pattern="^[a-z0-9-]*[a-z][a-z0-9-]*$")]


class _Object(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """A part of an object in which only known fields may be."""


class _Expression(_Object):
    key: _Name
    operator: Literal["In", "NotIn", "Exists", "DoesNotExist"]
    values: list[str] | None = None


class _Selector(_Object):
    match_labels: dict[str, str] | None = None
    match_expressions: list[_Expression] | None = None

    def __post_init__(self) -> None:
        parse_selector(msgspec.to_builtins(self))


class _IpBlock(_Object):
    cidr: str
    holes: list[str] | None = msgspec.field(name="except", default=None)

    def __post_init__(self) -> None:
        block = parse_block(self.cidr)
        for each in map(parse_block, self.holes or ()):
            if not block.contains(each) or each == block:
                raise ValueError(f"the exception {each} is not a part of {block}")


class _NetworkPeer(_Object):
    pod_selector: _Selector | None = None
    namespace_selector: _Selector | None = None
    ip_block: _IpBlock | None = None

    def __post_init__(self) -> None:
        has_pods = self.pod_selector is not None or self.namespace_selector is not None
        if has_pods is (self.ip_block is not None):
            raise ValueError("a peer has either an ipBlock or selectors")


class _NetworkPort(_Object):
    protocol: Literal["TCP", "UDP", "SCTP"] = "TCP"
    port: _Port | _PortName | None = None
    end_port: _Port | None = None

    def __post_init__(self) -> None:
        if self.end_port and not (isinstance(self.port, int) and self.port <= self.end_port):
            raise ValueError(f"endPort {self.end_port} needs a port number that is not higher")


class _Ingress(_Object):
    peers: list[_NetworkPeer] | None = msgspec.field(name="from", default=None)
    ports: list[_NetworkPort] | None = None


class _Egress(_Object):
    peers: list[_NetworkPeer] | None = msgspec.field(name="to", default=None)
    ports: list[_NetworkPort] | None = None


class _NetworkSpec(_Object):
    pod_selector: _Selector | None = None
    policy_types: list[Literal["Ingress", "Egress"]] | None = None
    ingress: list[_Ingress] | None = None
    egress: list[_Egress] | None = None


class _Metadata(msgspec.Struct):
    name: _Name
    namespace: str = ""
    annotations: dict[str, str] | None = None


class NetworkPolicy(msgspec.Struct):
    """An object of this kind."""

    metadata: _Metadata
    spec: _NetworkSpec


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
    networks: list[str] | None = None
    domain_names: list[str] | None = None

    def __post_init__(self) -> None:
        _require_one(self)
        for block in self.networks or ():
            parse_block(block)


class _Range(_Object):
    start: _Port
    end: _Port

    def __post_init__(self) -> None:
        if self.start > self.end:
            raise ValueError(f"the range ends with {self.end}, before {self.start}")


class _DestinationPort(_Object):
    number: _Port | None = None
    range: _Range | None = None

    def __post_init__(self) -> None:
        _require_one(self)


class _Ports(_Object):
    destination_port: _DestinationPort | None = None


class _Protocol(_Object):
    tcp: _Ports | None = None
    udp: _Ports | None = None
    sctp: _Ports | None = None
    destination_named_port: _PortName | None = None

    def __post_init__(self) -> None:
        _require_one(self)


class _ClusterRule(_Object, kw_only=True):
    action: Literal["Accept", "Deny", "Pass"]
    name: str = ""
    protocols: list[_Protocol] | None = None


class _ClusterIngress(_ClusterRule, kw_only=True):
    peers: Annotated[list[_PodsPeer], msgspec.Meta(min_length=1)] = msgspec.field(name="from")


class _ClusterEgress(_ClusterRule, kw_only=True):
    peers: Annotated[list[_EgressPeer], msgspec.Meta(min_length=1)] = msgspec.field(name="to")


class _ClusterSpec(_Object):
    tier: Literal["Admin", "Baseline"]
    priority: Annotated[int, msgspec.Meta(ge=0, le=1000)]
    subject: _PodsPeer
    ingress: list[_ClusterIngress] | None = None
    egress: list[_ClusterEgress] | None = None


class ClusterNetworkPolicy(msgspec.Struct):
    """An object of this kind."""

    metadata: _Metadata
    spec: _ClusterSpec


def _require_one(part: msgspec.Struct) -> None:
    fields = msgspec.structs.fields(part)
    given = [each.encode_name for each in fields if getattr(part, each.name) is not None]
    if len(given) != 1:
        known = ", ".join(each.encode_name for each in fields)
        raise ValueError(f"exactly one of {known} is needed, found {', '.join(given) or 'none'}")
