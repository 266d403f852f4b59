"""What the methods of a node return. Addresses and names are text, times are in UTC."""

from __future__ import annotations

import datetime as dt
import enum
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Allocation:
    """The addresses of one network interface."""

    # "10.32.0.2". IPv4 comes first.
    addresses: tuple[str, ...]
    # "namespace/name". Empty for the node itself, and for a container that is not a pod.
    pod: str
    container_id: str
    # "eth0".
    interface: str
    # The name of the CNI network.
    network: str
    since: dt.datetime


@dataclass(frozen=True, slots=True)
class Peer:
    """A node of the mesh."""

    # "7a:9f:c0:d4:b8:39". It never changes.
    name: str
    # Usually the name of the node.
    nickname: str
    is_self: bool
    is_reachable: bool
    # Other nodes send their tunnel packets there, to the first one if they can.
    underlay_addresses: tuple[str, ...]


class Cause(enum.StrEnum):
    """The fault of a path. `PathCause` in router.proto describes each."""

    NONE = ""
    NO_ADDRESS = "no_address"
    NEEDS_ENCRYPTION = "needs_encryption"
    MODE_UNKNOWN = "mode_unknown"
    NO_ANSWER_YET = "no_answer_yet"
    NO_ANSWER = "no_answer"
    TOO_NARROW = "too_narrow"
    REFUSED_HERE = "refused_here"
    PROBES_REFUSED = "probes_refused"
    NAT_UNENCRYPTED = "nat_unencrypted"
    NAT_WITHOUT_RELAY = "nat_without_relay"
    NAT_BLOCKED = "nat_blocked"
    # The router is of another release, and has a fault that this one does not know.
    OTHER = "other"


@dataclass(frozen=True, slots=True)
class Path:
    """The way of pod packets from this node to another one."""

    # The name of the peer.
    peer: str
    # "vxlan", "direct", "relay", "sleeve" or "tcp". "none" if there is no way. It is "vxlan" also
    # inside the kernel's WireGuard: `transport` tells them apart.
    kind: str
    # "established", "pending", "failed", or "unknown" if a firewall refuses the probes.
    state: str
    # The name of the peer that relays the packets. Empty for other paths.
    via: str
    is_encrypted: bool
    mtu: int
    # Zero if it is unknown.
    round_trip: dt.timedelta
    # Among the latest 100 test packets.
    loss_percent: int
    # The current fault, for people. Empty if there is none. Programs decide by `cause`.
    fault: str
    cause: Cause = Cause.NONE
    # What the router sends, whether or not it arrives: "vxlan" or "direct" in plaintext,
    # "wireguard" by the kernel or by sleeve, "tcp", "relay", or nothing if it is "blocked".
    transport: str = ""
    # Of the peer. Empty if it is unknown.
    underlay_address: str = ""
    # The port of the peer that packets go to. 0 if they take a relay, TCP or no tunnel.
    udp_port: int = 0
    # Why no encrypted packets pass. Empty if they do, or need not.
    not_encrypted_reason: str = ""
    # Packets are not encrypted, because both nodes are in trusted subnets.
    is_trusted: bool = False
    # Empty if the peer is trusted, or this node trusts nobody.
    not_trusted_reason: str = ""
    # One of the nodes is behind NAT, or both are, and not behind the same gateway.
    is_across_nat: bool = False

    @property
    def is_nat_relay(self) -> bool:
        """Whether it takes a relay only because both nodes are behind NAT. That is no fault."""
        return bool(self.via) and self.is_across_nat and not self.cause

    @property
    def label(self) -> str:
        """The word that `weave status` and the web UI show: `kind`, or "wireguard" if the kernel
        encrypts the packets. "?" if the router names no kind."""
        if self.kind == "vxlan" and self.is_encrypted:
            return "wireguard"
        return "?" if self.kind == "unspecified" else self.kind


@dataclass(frozen=True, slots=True)
class Drop:
    """A connection that a network policy blocked."""

    time: dt.datetime
    # "ingress" or "egress".
    direction: str
    # The connection with the names of both ends.
    connection: str
    # The policy or rule that blocks it.
    reason: str
    # The rule that nearly allows it. Empty if there is none.
    nearest: str
    # The policy is only staged, so the connection was not blocked.
    is_staged: bool
    # The name that the source has looked up for the destination. Empty if it is unknown.
    domain: str = ""


@dataclass(frozen=True, slots=True)
class Decision:
    """What the policies of one end say about a connection."""

    # "egress" for the source, "ingress" for the destination.
    direction: str
    is_allowed: bool
    # One sentence about the policy or rule that decides.
    reason: str
    # The rule that nearly allows the connection. Empty if there is none.
    nearest: str


@dataclass(frozen=True, slots=True)
class Verdict:
    """Whether network policies allow a connection."""

    is_allowed: bool
    # The connection with the names of both ends.
    connection: str
    # An end that is not a pod has no policies, so there are up to two.
    decisions: tuple[Decision, ...]
    # What else matters for a connection to a domain name, one sentence each.
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class End:
    """One end of a connection."""

    # "shop/web" for a pod or a Service, "node n1" for a node. Empty if it is unknown.
    name: str
    address: str
    # 0 for the source of a flow.
    port: int
    # The name that the source has looked up for the address. Empty if it is unknown.
    domain: str = ""
    # "pod", "node", "outside" or "unknown". Empty for a Service.
    kind: str = ""
    # Of a pod.
    namespace: str = ""
    # The name of the pod or node alone.
    object_name: str = ""


@dataclass(frozen=True, slots=True)
class Flow:
    """Connections from one address to one port."""

    # None for open connections.
    time: dt.datetime | None
    # "open", "new" or "blocked".
    state: str
    connections: int
    # "egress" from a pod of this node, "ingress" to one, "local" between two of them.
    direction: str
    # "TCP", "UDP" or "SCTP". Empty for protocols without ports.
    protocol: str
    source: End
    destination: End
    # What the source connected to, if it is not the destination: a Service or a host port.
    service: End | None
    # One sentence for each policy decision: for pods of this node, and for a destination on
    # another.
    reasons: tuple[str, ...]
    # In both directions. 0: the kernel does not count them. Packets on the fast path are missing.
    bytes: int = 0
    # Whether the present policies allow a blocked connection. None: npc does not say.
    is_allowed: bool | None = None
    # They deny it only because no rule allows it.
    lacks_rule: bool = False
    # The blocked datagram is probably an answer whose question conntrack had forgotten.
    is_late_answer: bool = False


@dataclass(frozen=True, slots=True)
class Flows:
    """Connections of the pods of a node."""

    flows: tuple[Flow, ...]
    # At least this number of connections is missing in `flows`, because there were too many.
    left_out: int
