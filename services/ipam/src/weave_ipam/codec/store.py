"""The entries of the store, which state.proto describes."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from pathlib import Path

from weave.ipam.v1 import state_pb2
from weave_ipam.codec import format1
from weave_ipam.codec.documents import decode_acceptor, decode_ring, encode_acceptor, encode_ring
from weave_ipam.codec.values import parse, prefix_from_proto, prefixes_to_proto
from weave_ipam.core.ring.widening import fits
from weave_ipam.core.values import records
from weave_ipam.core.values.documents import AcceptorState, family_key, family_of_key
from weave_ipam.core.values.records import Allocation, Record, State
from weave_ipam.errors import StateDamaged
from weave_model.attachment import AttachmentKey
from weave_model.errors import Invalid
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, address_from_bytes
from weave_model.ring import Epoch, Genesis, RingDocument
from weave_runtime.rpc.messages import read_key, read_workload, write_key, write_workload
from weave_runtime.store import Format, Store, unreadable
from weave_runtime.store.migration import migrate

# Releases that call their format 1 can read these entries, see docs/formats.md.
STATE_FORMAT = Format(version=2, oldest_reader=1)

NAME = "name"
GENERATION = "generation"
ENDED = "ended"
ENDED_ORDER = "ended-order"
BOUND = "bound"


async def prepare(store: Store, state_dir: Path) -> None:
    """Migrates old records, and sets unreadable ones aside. Raises StoreError."""
    await migrate(store, 1, format1.changes)
    await unreadable.set_aside(store, state_dir, _check)


def entries_of(batch: Iterable[Record]) -> dict[str, bytes | None]:
    """Returns the entries to write for some records, in order. None removes an entry."""
    return dict(_entry_of(record) for record in batch)


def state_of(entries: Mapping[str, bytes], store: str) -> State:
    """Reads the state from the entries of a store. Entries of unknown kinds belong to another
    version and stay.

    Raises StateDamaged, which names `store` and the entry.
    """
    draft = _Draft()
    for key, value in entries.items():
        try:
            draft.read(key, value)
        except (ValueError, Invalid) as error:
            raise StateDamaged(
                f"{store} is damaged: entry {key!r} cannot be read ({error}): "
                "move it away to start without its state"
            ) from error
    return draft.state()


def for_ranges(
    entries: Mapping[str, bytes], universes: Mapping[Family, Prefix], pods: Collection[Prefix] = ()
) -> tuple[dict[str, bytes], dict[str, bytes]]:
    """Returns the entries that fit these ranges, and the changes that set the others aside.

    A wrong range by mistake must not cost the blocks that this peer owns in the right one. So the
    document of an unused range is kept under another key, and comes back with its range. All
    entries must be readable (see `state_of`). `pods` are the addresses of running pods.
    """
    chosen, aside = dict(entries), dict[str, bytes]()
    for family in Family:
        key, universe = f"ring/{family_key(family)}", universes.get(family)
        stored = decode_ring(entries[key]).universe if key in entries else None
        if stored == universe:
            continue
        if stored and universe and fits(own := decode_ring(entries[key]), universe):
            is_meant = own.widened_from is not None or any(map(stored.contains, pods))
            if is_meant or _aside_key(universe) not in entries:
                continue
        if stored is not None:
            aside[_aside_key(stored)] = entries[key]
        if universe is not None and _aside_key(universe) in entries:
            chosen[key] = entries[_aside_key(universe)]
    return chosen, aside


def allocation_key(key: AttachmentKey) -> str:
    """The store's key of an allocation."""
    return f"allocation/{key.network}/{key.container_id}/{key.interface}"


def _check(key: str, value: bytes) -> None:
    """Reads the entries without which ipam can start. Without one of the others, it could allocate
    an address that is in use. So `state_of` refuses those."""
    match key.split("/"):
        case ["quarantine" | "ended-order", *_]:
            _Draft().read(key, value)
        case ["seen", *_, writer]:
            PeerName.parse(writer)
            decode_ring(value)
        case ["fence"]:
            int(value)
        case ["boot"]:
            _, generation = value.decode().split()
            int(generation)
        case _:
            pass


def _aside_key(universe: Prefix) -> str:
    return f"aside/{family_key(universe.family)}/{universe}"


def _entry_of(record: Record) -> tuple[str, bytes | None]:
    match record:
        case records.NameRecord(name):
            return NAME, bytes(name)
        case records.DocumentRecord(document):
            return f"ring/{family_key(record.family)}", encode_ring(document)
        case records.DocumentGone(family):
            return f"ring/{family_key(family)}", None
        case records.AllocationRecord(allocation):
            return allocation_key(allocation.key), _encode_allocation(allocation)
        case records.AllocationGone(key):
            return allocation_key(key), None
        case records.QuarantineRecord(address, until):
            message = state_pb2.QuarantineRecord(address=address.to_bytes(), until_unix_s=until)
            return f"quarantine/{address.to_bytes().hex()}", message.SerializeToString()
        case records.QuarantineGone(address):
            return f"quarantine/{address.to_bytes().hex()}", None
        case records.AcceptorRecord(family, state):
            return f"paxos/{family_key(family)}", encode_acceptor(state)
        case records.GenesisRecord(universe, genesis):
            return f"genesis/{universe}", encode_ring(RingDocument(universe, genesis))
        case records.CounterRecord(generation):
            return GENERATION, str(generation).encode()
        case records.EndedRecord() | records.EndedOrderRecord() | records.BoundRecord():
            return _takeover_entry_of(record)


def _takeover_entry_of(
    record: records.EndedRecord | records.EndedOrderRecord | records.BoundRecord,
) -> tuple[str, bytes | None]:
    if isinstance(record, records.BoundRecord):
        return BOUND, b"1"
    if isinstance(record, records.EndedOrderRecord):
        return ENDED_ORDER, " ".join(bytes(peer).hex() for peer in record.peers).encode()
    value = str(record.epoch).encode() if record.epoch else None
    return f"{ENDED}/{bytes(record.peer).hex()}", value


class _Draft:
    """A state that is being read."""

    def __init__(self) -> None:
        self._name: PeerName | None = None
        self._documents: dict[Family, RingDocument] = {}
        self._allocations: dict[AttachmentKey, Allocation] = {}
        self._quarantine: dict[Prefix, float] = {}
        self._acceptors: dict[Family, AcceptorState] = {}
        self._geneses: dict[Prefix, Genesis] = {}
        self._generation = 1
        self._is_bound = False
        self._ended: dict[PeerName, Epoch] = {}
        self._ended_order: list[PeerName] = []

    def read(self, key: str, value: bytes) -> None:
        """Adds one entry. Raises ValueError."""
        kind, _, rest = key.partition("/")
        match kind:
            case "name":
                self._name = PeerName(value)
            case "generation":
                self._generation = int(value)
            case "bound":
                self._is_bound = True
            case "ended":
                self._ended[PeerName(bytes.fromhex(rest))] = Epoch(int(value))
            case "ended-order":
                self._ended_order = [PeerName(bytes.fromhex(n)) for n in value.decode().split()]
            case "allocation":
                allocation = _decode_allocation(value)
                if allocation_key(allocation.key) != key:
                    raise ValueError(f"it is the allocation of {allocation.key}")
                self._allocations[allocation.key] = allocation
            case "quarantine":
                message = state_pb2.QuarantineRecord()
                parse(message, value)
                address = Prefix.host(*address_from_bytes(message.address))
                self._quarantine[address] = message.until_unix_s
            case "ring":
                self._documents[_family(rest)] = decode_ring(value)
            case "genesis":
                empty = decode_ring(value)
                self._geneses[empty.universe] = empty.genesis
            case "paxos":
                self._acceptors[_family(rest)] = decode_acceptor(value)
            case _:
                pass

    def state(self) -> State:
        """The state from all entries."""
        places = {peer: place for place, peer in enumerate(self._ended_order)}
        return State(
            name=self._name,
            documents=self._documents,
            allocations=self._allocations,
            quarantine=self._quarantine,
            acceptors=self._acceptors,
            generation=self._generation,
            ended=dict(sorted(self._ended.items(), key=lambda each: places.get(each[0], -1))),
            geneses=self._geneses,
            is_bound=self._is_bound,
        )


def _encode_allocation(allocation: Allocation) -> bytes:
    return state_pb2.AllocationRecord(
        key=write_key(allocation.key),
        addresses=prefixes_to_proto(allocation.addresses),
        workload=write_workload(allocation.workload),
        generation=allocation.generation,
        since_unix_s=allocation.since,
        adopted=allocation.adopted,
    ).SerializeToString()


def _decode_allocation(value: bytes) -> Allocation:
    message = state_pb2.AllocationRecord()
    parse(message, value)
    return Allocation(
        key=read_key(message.key),
        addresses=tuple(prefix_from_proto(address) for address in message.addresses),
        workload=read_workload(message.workload),
        generation=message.generation,
        since=message.since_unix_s,
        adopted=message.adopted,
    )


def _family(text: str) -> Family:
    family = family_of_key(text)
    if family is None:
        raise ValueError(f"{text!r} is not an address family")
    return family
