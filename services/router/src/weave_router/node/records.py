"""The router's store: attachments and facts of the node.

The router writes records after its answer, since the kernel holds the same and is read at every
start. There is one exception, a removed attachment: while its sandbox exists, the router would
restore the interface and open its port, although its address and its policies are released.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from pathlib import Path

from weave.router.v1 import state_pb2
from weave_model.attachment import AttachmentKey
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.attach.attachments import Record
from weave_router.core.chosen_mode import StoredMode
from weave_router.core.planner.switches import TRACKING
from weave_router.node import codec, format1
from weave_runtime.rpc.messages import read_address, read_all, write_address
from weave_runtime.store import Format, Store, StoreError, unreadable
from weave_runtime.store.migration import migrate
from weave_runtime.tasks.waits import is_set_within

# Releases that call their format 1 can read these entries, see docs/formats.md.
STATE_FORMAT = Format(version=2, oldest_reader=1)

_ATTACHMENT = "attachment/"
_NODE = "node"
# Changes within this time are written together, unless a caller waits.
_GATHER_S = 0.05
# A full disk may have space again.
_RETRY_S = 1.0


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """The facts of the node that the data plane needs while other services are down."""

    name: PeerName | None = None
    underlay: tuple[Prefix, ...] = ()
    overlay: tuple[Prefix, ...] = ()
    hidden: bool = False
    # None: the router starts here for the first time.
    encryption: StoredMode | None = None
    # The settings of connection tracking that return to 0 when the fast path ends.
    loosened: frozenset[str] = frozenset()


async def prepare(store: Store, state_dir: Path) -> None:
    """Migrates old records, and sets unreadable ones aside. Raises StoreError."""
    await migrate(store, 1, format1.changes)
    await unreadable.set_aside(store, state_dir, _check)


class Records:
    """Reads the store at the start and writes it in the background. Belongs to one event loop."""

    def __init__(self, store: Store) -> None:
        self._store = store
        # Records are encoded later, because an ADD waits for its caller of `put`.
        self._pending: dict[str, Record | bytes | None] = {}
        self._waiters: list[asyncio.Future[None]] = []
        self._wake = asyncio.Event()
        self._is_urgent = asyncio.Event()
        # Nothing is left to write, or the store fails.
        self._idle = asyncio.Event()
        self._idle.set()
        self._is_failing = False

    async def load(self) -> tuple[list[Record], NodeFacts]:
        """All records. `prepare` must have run."""
        entries = await self._store.load()
        records = [_read(value) for key, value in entries.items() if key.startswith(_ATTACHMENT)]
        return records, _read_facts(entries.get(_NODE, b""))

    def put(self, record: Record) -> None:
        """Stores the current state of an attachment."""
        self._write(_key(record.key), record)

    async def forget(self, key: AttachmentKey) -> None:
        """Removes an attachment. Returns when that is written, or cannot be written."""
        self.drop(key)
        await self._next_commit()

    def drop(self, key: AttachmentKey) -> None:
        """Removes an attachment."""
        self._write(_key(key), None)

    def put_facts(self, facts: NodeFacts) -> None:
        """Stores the facts of the node."""
        message = state_pb2.NodeRecord(
            name=facts.name or b"",
            underlay_addresses=map(write_address, facts.underlay),
            overlay_addresses=map(write_address, facts.overlay),
            hidden=facts.hidden,
            encryption=codec.write_stored_mode(facts.encryption),
            loosened_settings=sorted(facts.loosened),
        )
        self._write(_NODE, message.SerializeToString())

    async def run(self) -> None:
        """Writes pending records forever. One transaction takes all that are pending."""
        while True:
            await is_set_within(self._wake, _RETRY_S if self._is_failing else None)
            await is_set_within(self._is_urgent, _GATHER_S)
            self._wake.clear()
            self._is_urgent.clear()
            batch, self._pending = self._pending, {}
            waiters, self._waiters = self._waiters, []
            try:
                # No pod survives a boot.
                encoded = {key: _encode(value) for key, value in batch.items()}
                await self._store.commit(encoded, until_boot=_NODE not in batch)
                self._is_failing = False
            except StoreError:
                self._is_failing = True
                # Newer changes replace these.
                self._pending = batch | self._pending
            for waiter in waiters:
                if not waiter.done():
                    waiter.set_result(None)
            if not self._pending or self._is_failing:
                self._idle.set()

    async def written(self) -> None:
        """Returns when everything is written, or cannot be written."""
        if self._pending:
            self._idle.clear()
            self._wake.set()
        self._is_urgent.set()
        await self._idle.wait()

    async def _next_commit(self) -> None:
        done = asyncio.get_running_loop().create_future()
        self._waiters.append(done)
        self._is_urgent.set()
        await done

    def _write(self, key: str, value: Record | bytes | None) -> None:
        self._pending[key] = value
        self._idle.clear()
        self._wake.set()


def _encode(value: Record | bytes | None) -> bytes | None:
    if isinstance(value, Record):
        return codec.write_record(value).SerializeToString()
    return value


def _key(key: AttachmentKey) -> str:
    return f"{_ATTACHMENT}{key}"


def _check(key: str, value: bytes) -> None:
    if key == _NODE:
        _read_facts(value)
    elif key.startswith(_ATTACHMENT):
        _read(value)


def _read(value: bytes) -> Record:
    return codec.read_record(state_pb2.AttachmentRecord.FromString(value))


def _read_facts(value: bytes) -> NodeFacts:
    message = state_pb2.NodeRecord.FromString(value)
    return NodeFacts(
        name=PeerName(message.name) if message.name else None,
        underlay=read_all(read_address, message.underlay_addresses, "underlay_addresses"),
        overlay=read_all(read_address, message.overlay_addresses, "overlay_addresses"),
        hidden=message.hidden,
        encryption=codec.read_stored_mode(message.encryption),
        loosened=frozenset(message.loosened_settings).intersection(TRACKING),
    )
