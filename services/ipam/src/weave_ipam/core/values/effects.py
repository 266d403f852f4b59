"""The actions that the core asks the shell to perform.

Effects are ordered. A `Persist` must be durable before the shell performs any later effect. So no
peer or caller learns of a state that a crash could undo. The shell may combine the `Persist`
effects of several calls into one write, and perform the other effects after it. If a write fails,
the shell tries the same records again or ends the process.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import NewType

from weave_ipam.core.values.documents import (
    DocumentVersion,
    Fence,
    Message,
    PublishedValue,
    Registration,
)
from weave_ipam.core.values.records import Record
from weave_ipam.core.values.results import Result
from weave_model.errors import DomainError
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_model.ring import Epoch, Genesis, RingView

# The shell chooses this number, and uses each number once in a process.
RequestId = NewType("RequestId", int)


class Severity(enum.StrEnum):
    """The log level of a `Note`."""

    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


@dataclass(frozen=True, slots=True)
class Persist:
    """Write the records to the store, in this order and in one transaction."""

    records: tuple[Record, ...]


@dataclass(frozen=True, slots=True)
class Publish:
    """Write a document of this peer to gossip. The shell repeats this until gossip has accepted it.

    If there are several values for one topic and key, only the newest one matters.
    """

    topic: str
    key: str
    value: PublishedValue


@dataclass(frozen=True, slots=True)
class SendMessage:
    """Send a message to one peer. The message may get lost, because the core asks again."""

    peer: PeerName
    message: Message


@dataclass(frozen=True, slots=True)
class Answer:
    """The answer to a request. Each request gets exactly one, unless the caller cancelled it
    before.

    If the shell cannot deliver the answer to an allocation, it releases the allocated addresses.
    """

    request: RequestId
    outcome: Result | DomainError


@dataclass(frozen=True, slots=True)
class Quarantine:
    """Tell gossip that ipam does not use this version of a document, and why."""

    topic: str
    writer: PeerName
    key: str
    version: DocumentVersion
    reason: str


@dataclass(frozen=True, slots=True)
class RingChanged:
    """The owners of the blocks of a family have changed. Routes depend on them."""

    view: RingView


@dataclass(frozen=True, slots=True)
class ReadFence:
    """Read the fence of a peer from Coordination, and whether that peer is back. The peer may be
    this one.

    The shell answers with `fence_read`, or with `fence_failed` if it cannot reach Coordination.
    Then the core asks again.
    """

    peer: PeerName


@dataclass(frozen=True, slots=True)
class WriteFence:
    """Write a fence to Coordination if the current fence has the epoch `expected`. 0 means that
    there is no fence yet.

    The shell answers with `fence_written`, with `fence_raced` if the current fence has another
    epoch, or with `fence_failed`.
    """

    fence: Fence
    expected: Epoch


@dataclass(frozen=True, slots=True)
class RegisterReturn:
    """Write to Coordination that this peer begins the life `epoch`. The shell writes nothing if
    Coordination knows that already.

    `others` are peers that have none yet. The same write registers them, too. So few writes are
    needed when many peers start together. The shell answers with `return_registered`, or with
    `fence_failed` for this peer.
    """

    epoch: Epoch
    nickname: str = ""
    others: tuple[Registration, ...] = ()


@dataclass(frozen=True, slots=True)
class RecordHoldings:
    """Write this registration with its holdings to Coordination. Then read the registrations and
    fences of this peer and `donors`, or with `has_claim` the registrations of all peers. No answer
    may be older than the write.

    If Coordination has no room for the holdings, the shell removes the former ones instead. It
    answers with `holdings_recorded`, or with `holdings_failed`.
    """

    registration: Registration
    donors: tuple[PeerName, ...] = ()
    has_claim: bool = False


@dataclass(frozen=True, slots=True)
class ProposeGenesis:
    """Write the first ring to Coordination if it has none yet.

    Without a `genesis` the shell only reads, and it answers only if Coordination has a ring. It
    answers with `genesis_agreed` and the ring that Coordination has now, which may be from another
    peer. The core repeats this effect until it gets the answer. Later it repeats the effect now and
    then, because Coordination may lose its records.
    """

    family: Family
    genesis: Genesis | None


@dataclass(frozen=True, slots=True)
class RemovePeer:
    """Tell gossip to drop the documents of a removed peer. The shell repeats this until it
    succeeds, or until gossip refuses because the peer is reachable."""

    peer: PeerName


@dataclass(frozen=True, slots=True)
class Note:
    """A log line for the operator."""

    severity: Severity
    text: str


Effect = (
    Persist
    | Publish
    | SendMessage
    | Answer
    | Quarantine
    | RingChanged
    | ReadFence
    | WriteFence
    | RegisterReturn
    | RecordHoldings
    | ProposeGenesis
    | RemovePeer
    | Note
)
