"""What the services of one node say about a connection. The conclusions follow from these values
alone."""

from __future__ import annotations

import enum
from collections.abc import Sequence
from dataclasses import dataclass, field

from weave.gossip.v1 import gossip_pb2
from weave.npc.v1 import npc_pb2
from weave.router.v1 import inspection_pb2, router_pb2
from weave_cli.diagnosis.verify.seen import Hop
from weave_cli.sources.answers import Answers
from weave_model.prefix import Family, Prefix

Item = router_pb2.ListAttachmentsResponse.Item
Path = router_pb2.GetStatusResponse.Path


class Trial(enum.Enum):
    """The answer of a pod to a connection from this node, which is like a probe of the kubelet."""

    NONE = "there was no trial"
    ACCEPTED = "the pod accepts a connection of this node"
    REFUSED = "the pod refuses a connection of this node"
    SILENT = "the pod does not answer this node"


class Place(enum.Enum):
    """Where an address is, as this node knows it."""

    # A pod of this node.
    POD = enum.auto()
    # This node itself.
    NODE = enum.auto()
    # A pod or the overlay address of another node.
    REMOTE_POD = enum.auto()
    REMOTE_NODE = enum.auto()
    OUTSIDE = enum.auto()
    # In the range of the old network during a migration, on any node.
    OLD_POD = enum.auto()
    # In a block of this node, but no pod has it.
    UNUSED = enum.auto()
    # In the range of pods, but no node owns it.
    UNOWNED = enum.auto()


@dataclass(frozen=True, slots=True)
class End:
    """One end of the connection. `name` is that of the pod or node, "" if it is unknown."""

    place: Place
    address: Prefix
    name: str = ""
    # The peer that has the address.
    peer: str = ""
    item: Item | None = None

    @property
    def bare(self) -> str:
        """The address without its length."""
        return str(self.address).partition("/")[0]

    @property
    def is_example(self) -> bool:
        """Whether the user named no address outside, but only `outside` or an unknown domain."""
        return self.address in OUTSIDE.values()

    def __str__(self) -> str:
        if self.place is Place.OUTSIDE:
            return self.name or self.bare
        return f"{self.name} ({self.bare})" if self.name else self.bare


@dataclass(frozen=True, slots=True)
class Sandbox:
    """A pod of this node: its attachment, what differs from the plan, and what the kernel says."""

    end: End
    differences: Sequence[router_pb2.CheckResponse.Difference] = ()
    view: router_pb2.InspectResponse | None = None
    # Why the router could not look.
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Translation:
    """What the rules of this node do with the destination that the user named."""

    end: End
    port: int
    # The same as `end` and `port` if no rule translates them.
    pod: End
    pod_port: int
    answer: router_pb2.TranslateResponse
    # Why the router could not find out.
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Trace:
    """A connection that the source has begun."""

    response: router_pb2.TraceConnectionResponse = field(
        default_factory=router_pb2.TraceConnectionResponse
    )
    # Why the router could not begin it.
    problem: str = ""
    # What the node of the destination has seen. None: it was not asked, or has not traced.
    far: inspection_pb2.InspectionAnswer | None = None
    # A proxy in the source has accepted the connection. `response` is that of one past it.
    has_proxy: bool = False
    # The pod's route leads to the pod itself or to another network, so the node sees no packet.
    avoids_node: bool = False

    @property
    def is_proof(self) -> bool:
        """Whether the packet has reached the destination, and that has accepted it."""
        return self.is_accepted and (bool(self.response.sent.end) or self.avoids_node)

    @property
    def is_accepted(self) -> bool:
        """Whether anything has accepted the connection, perhaps in the source itself."""
        return self.response.reply == router_pb2.TraceConnectionResponse.REPLY_ACCEPTED


@dataclass(frozen=True, slots=True)
class Drop:
    """A packet of a tunnel that does not pass the rules of a node."""

    node: str
    direction: str
    packet: router_pb2.TracedPacket


@dataclass(frozen=True, slots=True)
class Case:
    """One connection and all facts about it. An empty `protocol` stands for ICMP."""

    answers: Answers
    source: End
    destination: End
    protocol: str = ""
    port: int = 0
    source_sandbox: Sandbox | None = None
    destination_sandbox: Sandbox | None = None
    # None: this node enforces no policies, or `policy_problem` has the reason.
    policies: npc_pb2.ExplainResponse | None = None
    policy_problem: str = ""
    # Faults of other nodes that stop the packets of their pods: name of the node, text.
    far_faults: tuple[tuple[str, str], ...] = ()
    # The hardware address of the node, as its pods see it.
    gateway_mac: str = ""
    # `destination` and `port` are its result. None: the destination is neither a Service nor a host
    # port.
    translation: Translation | None = None
    # A connection from this node to the destination.
    trial: Trial = Trial.NONE
    trace: Trace | None = None
    # The size of packets that get lost, although the connection begins. 0: none.
    lost_size: int = 0
    # Addresses without a pod, to which old connections of the source go.
    outdated: tuple[str, ...] = ()
    # The source that the policies of the destination judge. None: it is `source`.
    masqueraded_as: End | None = None
    # The path of the other node to this one. None: unknown.
    path_back: Path | None = None
    # The other node was asked about its pod, and no answer came.
    is_far_router_down: bool = False
    drops: tuple[Drop, ...] = ()
    # The router of this node is down, so the facts come from the kernel.
    is_offline: bool = False
    # Then: where the kernel sends packets to the other node.
    hop: Hop | None = None
    # What the user should know about the choice of the ends.
    remarks: tuple[str, ...] = ()
    # What npc says about the domain name that the user gave as the destination.
    domain: npc_pb2.ExplainResponse | None = None

    @property
    def remote(self) -> End | None:
        """The end that is a pod of another node."""
        return next((end for end in self.ends if end.place is Place.REMOTE_POD), None)

    @property
    def is_proven(self) -> bool:
        """Whether the connection was tried, and works."""
        return self.trace is not None and self.trace.is_proof

    @property
    def reached(self) -> tuple[Prefix, int] | None:
        """Where the traced packet went, if that is not the examined destination."""
        sent = self.trace.response.sent if self.trace else None
        found = (Prefix.parse(sent.destination), sent.port) if sent and sent.destination else None
        return None if found == (self.destination.address, self.port) else found

    @property
    def denied(self) -> set[str]:
        """The directions in which policies deny the connection."""
        directions = self.policies.directions if self.policies else ()
        return {each.name for each in directions if not each.allowed}

    @property
    def is_here(self) -> bool:
        """Whether this node can examine one of the ends."""
        here = {Place.POD, Place.NODE, Place.UNUSED, Place.UNOWNED}
        is_translated = self.translation is not None and self.translation.pod is self.destination
        return is_translated or bool(here & {end.place for end in self.ends})

    def node_of(self, end: End) -> str:
        """The node with a pod, in a sentence."""
        return nickname(self.answers, end.peer) if end.place is Place.REMOTE_POD else "this node"

    def path_behind_nat(self, end: End) -> Path | None:
        """The path to a node whose address only the tunnel reaches. None: it is another end."""
        path = path_to(self.answers, end.peer) if end.place is Place.REMOTE_NODE else None
        return path if path and path.behind_nat else None

    @property
    def ends(self) -> tuple[End, End]:
        """Source and destination."""
        return self.source, self.destination

    @property
    def traffic(self) -> str:
        """`TCP 5432`, `ICMP`."""
        return f"{self.protocol} {self.port}" if self.protocol else "ICMP"

    @property
    def target(self) -> str:
        """What answers: `TCP 5432 of shop/db (10.32.0.3)`."""
        return f"{self.traffic} of {self.destination}" if self.protocol else str(self.destination)

    def __str__(self) -> str:
        if self.translation:
            asked = f"{self.protocol} {self.translation.port}"
            return f"{asked} from {self.source} to {self.translation.end}"
        return f"{self.traffic} from {self.source} to {self.destination}"


def nickname(answers: Answers, peer: str) -> str:
    """The readable name of a peer."""
    known = answers.gossip.peers if answers.gossip else ()
    return next((each.nickname for each in known if each.name == peer and each.nickname), peer)


def addresses_of(peer: gossip_pb2.GetStatusResponse.PeerLinks) -> list[Prefix]:
    """The underlay addresses of a peer."""
    return [Prefix.parse(text) for text in peer.underlay_addresses]


def path_to(answers: Answers, peer: str) -> Path | None:
    """The path to a peer. None: the router does not know the peer."""
    paths = answers.router.paths if answers.router else ()
    return next((path for path in paths if path.peer == peer), None)


def owner_of(answers: Answers, address: Prefix) -> str | None:
    """The peer that owns the block with this address, "" if there is none. None: the address is
    outside the range of pods."""
    for family in answers.ipam.families if answers.ipam else ():
        if Prefix.parse(family.universe).contains(address):
            blocks = family.ring.blocks
            found = (each.owner for each in blocks if Prefix.parse(each.prefix).contains(address))
            return next(found, "")
    return None


# RFC 5737 and RFC 3849: no host has these.
OUTSIDE = {Family.IPV4: Prefix.parse("198.51.100.1"), Family.IPV6: Prefix.parse("2001:db8::1")}
