"""The answers to callers: results of requests, and the status."""

from __future__ import annotations

from dataclasses import dataclass

from weave_model.attachment import AttachmentKey, Workload
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import RingView


@dataclass(frozen=True, slots=True)
class PeerInfo:
    """What gossip knows about a peer."""

    name: PeerName
    nickname: str = ""
    reachable: bool = True
    incarnation: int = 0
    node_uid: str = ""
    # One sentence about another machine that uses the name of this peer. Empty if there is none,
    # and always empty for other peers.
    collision: str = ""


@dataclass(frozen=True, slots=True)
class InUse:
    """An attachment that the router found in the kernel. `addresses` are host prefixes."""

    key: AttachmentKey
    addresses: tuple[Prefix, ...]
    workload: Workload


@dataclass(frozen=True, slots=True)
class IssuedAddress:
    """An allocated address as a host prefix, and its subnet. The CNI result needs the prefix length
    of the subnet."""

    address: Prefix
    subnet: Prefix


@dataclass(frozen=True, slots=True)
class Allocated:
    """The allocated addresses: one for each family, IPv4 first."""

    addresses: tuple[IssuedAddress, ...]
    generation: int


@dataclass(frozen=True, slots=True)
class Claimed:
    """The addresses are now recorded for the attachment."""

    generation: int


@dataclass(frozen=True, slots=True)
class Released:
    """The released addresses. Empty if the attachment had none, or if its allocation has another
    generation than the request."""

    addresses: tuple[Prefix, ...]


@dataclass(frozen=True, slots=True)
class Primed:
    """Each address family has a ring."""


@dataclass(frozen=True, slots=True)
class Reclaimed:
    """`peer` was removed. `addresses` is the number of its addresses that this peer owns now."""

    peer: PeerName
    addresses: int


@dataclass(frozen=True, slots=True)
class Left:
    """This peer has left. `addresses` is the number of addresses that it granted to other peers."""

    addresses: int


Result = Allocated | Claimed | Released | Primed | Reclaimed | Left


@dataclass(frozen=True, slots=True)
class Share:
    """The part of the range that one peer owns."""

    peer: PeerName
    nickname: str
    reachable: bool
    self_: bool
    addresses: int
    fraction: float


@dataclass(frozen=True, slots=True)
class AddressConflict:
    """An address in use on this node that this peer does not own, or that a pod of another peer
    uses, too.

    `owner` is None if no peer owns the address. `also_at` is the peer with the other pod.
    """

    address: Prefix
    key: AttachmentKey
    owner: PeerName | None
    # Unix seconds.
    since: float
    also_at: PeerName | None = None


@dataclass(frozen=True, slots=True)
class FamilyStatus:
    """The status of one address family."""

    universe: Prefix
    default_subnet: Prefix
    # A text of Weave Net, such as "idle", "priming", "ready" or "awaiting consensus (quorum: 2,
    # known: 1)".
    status: str
    ready: bool
    # This peer comes first, then the others by name.
    shares: tuple[Share, ...]
    # None if there is no ring yet.
    ring: RingView | None
    active: int
    quarantined: int
    free: int
    # Those of them that a pod can get.
    usable: int
    # One text for each waiting request, with the reason.
    pending: tuple[str, ...]
    pending_allocates: int
    pending_claims: int
    conflicting: tuple[AddressConflict, ...]
    # One text for each problem, such as a document of another peer that has another range.
    troubles: tuple[str, ...]
    # Why the default subnet has no free address. Empty if an address is free, or may be free on
    # another peer.
    exhausted: str
    # A warning while few addresses are left.
    scarcity: str = ""


@dataclass(frozen=True, slots=True)
class Status:
    """The status of all families. `reason` says why ipam is not ready, and is empty if it is ready.

    ipam stays ready if all addresses are in use.
    """

    families: tuple[FamilyStatus, ...]
    ready: bool
    reason: str

    @property
    def exhausted(self) -> str:
        """Why no address is free. Empty if there are free addresses."""
        return "; ".join(family.exhausted for family in self.families if family.exhausted)
