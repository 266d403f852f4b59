"""The documents that ipam publishes through gossip, and its messages to single peers.

docs/adr/0002 explains them. The shell converts them from and to protobuf. It passes in `Unreadable`
for a document that it cannot read.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import FIRST, Epoch, Genesis, RingDocument

# Topics of documents. The key of a document is its address family.
TOPIC_RING = "ring"
TOPIC_SPACE = "ipam-space"
TOPIC_PAXOS = "ipam-paxos"
# Topic of messages to one peer.
TOPIC_MESSAGES = "ipam"

# This peer starts to write only after gossip has delivered all documents of these topics. They
# include its own documents from before a restart.
TOPICS_NEEDED = frozenset({TOPIC_RING, TOPIC_PAXOS})


class Holdings(NamedTuple):
    """The addresses that one life of a peer may hold, see docs/adr/0036.

    A ring document with this `stamp` is complete, and replaces `blocks`. `used` has the addresses
    that pods of the peer use outside its blocks.
    """

    stamp: int
    blocks: tuple[Prefix, ...] = ()
    used: tuple[Prefix, ...] = ()
    # Only the shell uses it, see `fence_book.valid`.
    marker: int = 0


class Registration(NamedTuple):
    """The current life of a peer, as Coordination has it. `nickname` is usually the name of the
    node. Without `holdings`, the peer may hold any address."""

    peer: PeerName
    epoch: Epoch
    nickname: str = ""
    holdings: Holdings | None = None


@dataclass(frozen=True, slots=True, order=True)
class Ballot:
    """The number of a proposal in the election. Ballots are compared by round, then by proposer.
    The first round is 1."""

    round: int
    proposer: PeerName


@dataclass(frozen=True, slots=True)
class AcceptorState:
    """The vote of one peer in the election of the first ring. `accepted_value` is set exactly if
    `accepted` is set.

    `universe` is the range that the voter uses, or None if the document does not name it. Two
    states that differ only in it are equal.
    """

    promised: Ballot | None = None
    accepted: Ballot | None = None
    accepted_value: Genesis | None = None
    universe: Prefix | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class SpaceAdvice:
    """A rough count of the free addresses in the writer's default subnet.

    `free` is rounded down to a power of two, and 0 if no address is free. `leaving` says that the
    writer leaves the cluster, so it takes no blocks.
    """

    free: int
    leaving: bool = False


@dataclass(frozen=True, slots=True)
class Unreadable:
    """A document that the shell could not read. `reason` is one sentence for the operator."""

    reason: str


@dataclass(frozen=True, slots=True, order=True)
class DocumentVersion:
    """The version of a document that gossip delivered. The core only returns it in `Quarantine`."""

    incarnation: int
    version: int


@dataclass(frozen=True, slots=True)
class SpaceRequest:
    """Asks a donor for a block inside `within`, which may be a single address.

    `epoch` is the life of the sender. `in_use` says that a pod of the sender already uses the
    address.
    """

    within: Prefix
    epoch: Epoch = FIRST
    in_use: bool = False


@dataclass(frozen=True, slots=True)
class SpaceDenied:
    """The donor has no free address inside `within`."""

    within: Prefix
    reason: str
    # The requested address is quarantined. The donor can grant it later.
    quarantined: bool = False


@dataclass(frozen=True, slots=True)
class ClaimQuestion:
    """Asks a peer to acknowledge the claim in the sender's document. `within` is the range,
    `number` identifies the claim."""

    within: Prefix
    number: int


@dataclass(frozen=True, slots=True)
class Acknowledgement:
    """The answer to a `ClaimQuestion`. The sender takes no block inside the claim until the claim
    is over.

    `epoch` is the life of the sender. `owned` has the parts of the claim that belong to living
    peers, as far as the sender knows. `used` has the addresses that pods of the sender use,
    although the sender does not own them.
    """

    within: Prefix
    number: int
    epoch: Epoch
    owned: tuple[Prefix, ...] = ()
    used: tuple[Prefix, ...] = ()


class Fence(NamedTuple):
    """A record in Coordination: all lives of `peer` before `epoch` have ended.

    `claimant` is the peer that removed it and claims its space. If `peer` has left, `claimant` is
    the peer that got its blocks. `is_back` says that the removed peer has begun the life `epoch`.
    """

    peer: PeerName
    epoch: Epoch
    claimant: PeerName
    is_back: bool = False


UNVERSIONED = DocumentVersion(0, 0)

DocumentValue = RingDocument | SpaceAdvice | AcceptorState | Unreadable
PublishedValue = RingDocument | SpaceAdvice | AcceptorState
Message = SpaceRequest | SpaceDenied | ClaimQuestion | Acknowledgement


def family_key(family: Family) -> str:
    """Returns the key of a family's documents: "4" or "6"."""
    return str(int(family))


_FAMILIES = {family_key(family): family for family in Family}


def family_of_key(key: str) -> Family | None:
    """Returns the address family of a document's key. None: the key is not a family."""
    return _FAMILIES.get(key)
