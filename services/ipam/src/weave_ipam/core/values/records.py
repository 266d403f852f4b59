"""The state that survives the process: typed records, and the state that they add up to.

The shell selects the keys and the form in the store. Only this process reads them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from weave_ipam.core.values.documents import AcceptorState
from weave_model.attachment import AttachmentKey, Workload
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import Epoch, Genesis, RingDocument


@dataclass(frozen=True, slots=True)
class Allocation:
    """The addresses of one attachment, as host prefixes with IPv4 first.

    An attachment has at most one address of each family, unless a caller claimed more for it.
    """

    key: AttachmentKey
    addresses: tuple[Prefix, ...]
    workload: Workload
    # Each new allocation of this peer gets a higher number. So a late DEL does not free the
    # addresses of a newer ADD.
    generation: int
    # Unix seconds.
    since: float
    # The allocator did not choose the addresses: the router found them in use, or a caller claimed
    # them.
    adopted: bool = False


@dataclass(frozen=True, slots=True)
class NameRecord:
    """The name of the peer to which the stored state belongs."""

    name: PeerName


@dataclass(frozen=True, slots=True)
class DocumentRecord:
    """The ring document of this peer for one family."""

    document: RingDocument

    @property
    def family(self) -> Family:
        """The address family of the document. The store has one such record for each family."""
        return self.document.universe.family


@dataclass(frozen=True, slots=True)
class DocumentGone:
    """Deletes the stored ring document of a family."""

    family: Family


@dataclass(frozen=True, slots=True)
class AllocationRecord:
    """Stores an allocation, and replaces an older one of the same attachment."""

    allocation: Allocation


@dataclass(frozen=True, slots=True)
class AllocationGone:
    """Deletes the allocation of an attachment."""

    key: AttachmentKey


@dataclass(frozen=True, slots=True)
class QuarantineRecord:
    """The address, a host prefix, stays quarantined until `until`, in Unix seconds."""

    address: Prefix
    until: float


@dataclass(frozen=True, slots=True)
class QuarantineGone:
    """The address is not quarantined any more."""

    address: Prefix


@dataclass(frozen=True, slots=True)
class AcceptorRecord:
    """The vote of this peer in the election of a family's first ring."""

    family: Family
    state: AcceptorState


@dataclass(frozen=True, slots=True)
class GenesisRecord:
    """The first ring of a range, as Coordination had it. The store has one for each range."""

    universe: Prefix
    genesis: Genesis


@dataclass(frozen=True, slots=True)
class CounterRecord:
    """All generations of allocations below `generation` may have been used."""

    generation: int


@dataclass(frozen=True, slots=True)
class EndedRecord:
    """All lives of a peer before `epoch` are over. With the epoch `FIRST` the record deletes an
    older one of this peer."""

    peer: PeerName
    epoch: Epoch


@dataclass(frozen=True, slots=True)
class EndedOrderRecord:
    """The peers whose lives ended last, the newest one at the end. A store keeps no order."""

    peers: tuple[PeerName, ...]


@dataclass(frozen=True, slots=True)
class BoundRecord:
    """This peer has begun to record its holdings, so a claim may rely on them."""


Record = (
    NameRecord
    | BoundRecord
    | EndedOrderRecord
    | DocumentRecord
    | DocumentGone
    | AllocationRecord
    | AllocationGone
    | QuarantineRecord
    | QuarantineGone
    | AcceptorRecord
    | GenesisRecord
    | CounterRecord
    | EndedRecord
)


@dataclass(frozen=True, slots=True)
class State:
    """The state that the store has when the process starts. `name` is None at the first start, or
    if the state was lost."""

    name: PeerName | None = None
    documents: Mapping[Family, RingDocument] = field(default_factory=dict)
    allocations: Mapping[AttachmentKey, Allocation] = field(default_factory=dict)
    # Quarantined addresses as host prefixes, each with the end of its quarantine in Unix seconds.
    quarantine: Mapping[Prefix, float] = field(default_factory=dict)
    acceptors: Mapping[Family, AcceptorState] = field(default_factory=dict)
    generation: int = 1
    # All lives of a peer before this epoch are over. The newest entry is the last one.
    ended: Mapping[PeerName, Epoch] = field(default_factory=dict)
    # The first ring of each range, as Coordination had it.
    geneses: Mapping[Prefix, Genesis] = field(default_factory=dict)
    # Whether the store has a `BoundRecord`.
    is_bound: bool = False
