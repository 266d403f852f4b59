"""What a store returns after some records were written."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from weave_ipam.core.values.records import (
    AcceptorRecord,
    AllocationGone,
    AllocationRecord,
    BoundRecord,
    CounterRecord,
    DocumentGone,
    DocumentRecord,
    EndedOrderRecord,
    EndedRecord,
    GenesisRecord,
    NameRecord,
    QuarantineGone,
    QuarantineRecord,
    Record,
    State,
)
from weave_model.peer import PeerName
from weave_model.ring import Epoch


def with_records(state: State, records: Iterable[Record]) -> State:
    """The state after these records were written."""
    documents, allocations = dict(state.documents), dict(state.allocations)
    quarantine, acceptors = dict(state.quarantine), dict(state.acceptors)
    ended = dict(state.ended)
    for record in records:
        match record:
            case NameRecord() | CounterRecord() | GenesisRecord() | BoundRecord():
                state = _with_rare(state, record)
            case DocumentRecord():
                documents[record.family] = record.document
            case DocumentGone():
                documents.pop(record.family, None)
            case EndedRecord():
                _end_lives(ended, record)
            case EndedOrderRecord():
                pass  # `ended` has this order already.
            case AllocationRecord():
                allocations[record.allocation.key] = record.allocation
            case AllocationGone():
                allocations.pop(record.key, None)
            case QuarantineRecord():
                quarantine[record.address] = record.until
            case QuarantineGone():
                quarantine.pop(record.address, None)
            case AcceptorRecord():
                acceptors[record.family] = record.state
    name, generation, rare = state.name, state.generation, (state.geneses, state.is_bound)
    return State(name, documents, allocations, quarantine, acceptors, generation, ended, *rare)


def _with_rare(
    state: State, record: NameRecord | CounterRecord | GenesisRecord | BoundRecord
) -> State:
    match record:
        case BoundRecord():
            return replace(state, is_bound=True)
        case NameRecord():
            return replace(state, name=record.name)
        case CounterRecord():
            return replace(state, generation=record.generation)
        case GenesisRecord():
            return replace(state, geneses={**state.geneses, record.universe: record.genesis})


def _end_lives(ended: dict[PeerName, Epoch], record: EndedRecord) -> None:
    ended.pop(record.peer, None)
    if record.epoch:
        ended[record.peer] = record.epoch
