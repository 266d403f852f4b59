"""The state that this peer keeps over restarts.

    name                           6 bytes
    incarnation                    8 bytes, the current incarnation; written before it is used
    key                            32 bytes, the private key that signs our documents
    machine                        JSON, the machine that wrote this; see machine.py
    targets                        JSON list of "host:port"
    own/<topic>\\0<key>            our documents, written before they are spread
    seen/<topic>\\0<writer>\\0<key>  documents of other peers

After a restart the documents of other peers have the addresses to dial. They may be old or missing,
because the mesh sends the current ones.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from weave_gossip.codec.frames import decode_document, encode_document
from weave_gossip.core.documents import LAST_LIFE, TOPIC_LINKS, TOPIC_PEERS, Document, DocumentId
from weave_gossip.state import format1
from weave_gossip.state.machine import Machine
from weave_model.errors import StartError
from weave_model.peer import PEER_NAME_BYTES, PeerName
from weave_model.target import Target
from weave_runtime.store import Format, Store, StoreError, unreadable
from weave_runtime.store.migration import migrate

# Releases that call their format 1 can read these entries, see docs/formats.md.
STATE_FORMAT = Format(version=2, oldest_reader=1)

_NAME = "name"
_INCARNATION = "incarnation"
_TARGETS = "targets"
_KEY = "key"
_MACHINE = "machine"
_OWN = "own/"
_SEEN = "seen/"
# The keys begin with these if the document has the facts of a peer.
OWN_FACTS = f"{_OWN}{TOPIC_PEERS}\0"
SEEN_FACTS = f"{_SEEN}{TOPIC_PEERS}\0"
_INCARNATION_BYTES = 8
_KEY_BYTES = 32
_SIZES = {_KEY: _KEY_BYTES, _INCARNATION: _INCARNATION_BYTES}
# Documents of other peers are written together, at most once per period: a mesh of 1,000 peers must
# not wear out a disk. The first write comes after the delay, in case the process is killed soon.
SEEN_PERIOD_S = 5.0
SEEN_DELAY_S = 0.25
# How much is written in a period. A member may change large documents all the time.
SEEN_PERIOD_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class Loaded:
    """The state after the start."""

    name: PeerName
    incarnation: int
    targets: tuple[str, ...]
    documents: tuple[Document, ...]
    # An Ed25519 private key. `is_key_new`: created at this start.
    key: bytes = field(repr=False)
    is_key_new: bool
    # The stored name, if this peer now has another one. Its documents are not loaded.
    former_name: PeerName | None = None
    # The state was copied from another machine.
    is_copied: bool = False
    # Peers that only documents of format 1 name.
    former_peers: tuple[Target, ...] = ()


async def prepare(store: Store, state_dir: Path) -> None:
    """Migrates old records, and sets unreadable ones aside. Raises StoreError."""
    await migrate(store, 1, format1.changes)
    await unreadable.set_aside(store, state_dir, _check)


async def load_state(
    store: Store,
    wanted_name: PeerName | None,
    kernel_name: PeerName | None = None,
    machine: Machine | None = None,
    nodes: Mapping[str, str] | None = None,
    *,
    now_s: int = 0,
) -> Loaded:
    """Reads the state, and stores a new incarnation for this run.

    `wanted_name` is the configured name. `kernel_name` is the name in the kernel's data path, which
    survives a loss of the state. With another name the pods of this node would lose their
    addresses.

    `machine` is this machine, `nodes` the UIDs of the cluster's Nodes by name. They show whether
    the state was copied from another machine. Then this peer uses `kernel_name`, or else a new
    name.

    `now_s` is the time of the day in seconds. Without state it is the first incarnation. So the
    documents of this run are newer than those that the mesh may still hold from a lost state. The
    mesh also works when the clock is wrong, but needs more messages.

    Raises StartError for entries that cannot be read, and does not change them.
    """
    entries = await store.load()
    key = entries.get(_KEY, b"")
    try:
        kept_name = PeerName(entries[_NAME]) if _NAME in entries else None
        last = int.from_bytes(entries[_INCARNATION], "big") if _INCARNATION in entries else now_s
        targets = tuple(map(str, json.loads(entries.get(_TARGETS, b"[]"))))
        documents = {
            key: decode_document(value)
            for key, value in entries.items()
            if key.startswith((_OWN, _SEEN))
        }
    except (ValueError, TypeError) as error:
        raise StartError(
            f"cannot read the gossip state ({error}). Nothing was changed. Run the release that "
            "wrote it, or move the state directory away to start without it"
        ) from error
    is_copied = machine is not None and _is_copied(
        machine_of(entries),
        machine,
        nodes or {},
        matches_kernel=None in (kept_name, kernel_name) or kept_name == kernel_name,
    )
    usual_name = kernel_name if is_copied else kept_name or kernel_name
    name = wanted_name or usual_name or _new_name()
    # Only forged documents can have driven the incarnation this far.
    incarnation = min(last + 1, LAST_LIFE)
    changes: dict[str, bytes | None] = {_NAME: name, _INCARNATION: _incarnation_bytes(incarnation)}
    if machine is not None:
        changes[_MACHINE] = machine.to_bytes()
    if kept_name is not None and kept_name != name:
        # Documents under the former name belong to another peer, and the mesh removes them with it.
        # The key belongs to that peer, too: it was on the copied disk.
        key = b""
        changes |= {key: None for key in documents if key.startswith(_OWN)}
        documents = {key: value for key, value in documents.items() if key.startswith(_SEEN)}
    is_key_new = len(key) != _KEY_BYTES
    if is_key_new:
        key = changes[_KEY] = os.urandom(_KEY_BYTES)
    await store.commit(changes)
    return Loaded(
        name,
        incarnation,
        targets,
        tuple(documents.values()),
        key=key,
        is_key_new=is_key_new,
        former_name=kept_name if kept_name != name else None,
        is_copied=is_copied,
        former_peers=tuple(format1.former_peers(entries)),
    )


def peek(entries: Mapping[str, bytes]) -> Loaded | None:
    """Only the name and the own documents, after `prepare`. None without a readable name."""
    try:
        name = PeerName(entries[_NAME])
    except KeyError, ValueError:
        return None
    own = (decode_document(value) for key, value in entries.items() if key.startswith(_OWN))
    return Loaded(name, 0, (), tuple(own), key=b"", is_key_new=False)


def machine_of(entries: Mapping[str, bytes]) -> Machine:
    """The machine that wrote the state."""
    return Machine.from_bytes(entries.get(_MACHINE, b""))


def new_name_entry() -> tuple[str, bytes]:
    """The entry to commit for a new peer."""
    return _NAME, _new_name()


def incarnation_entry(incarnation: int) -> tuple[str, bytes]:
    """The entry to commit for a new incarnation."""
    return _INCARNATION, _incarnation_bytes(incarnation)


def targets_entry(targets: tuple[str, ...]) -> tuple[str, bytes]:
    """The entry to commit for new targets."""
    return _TARGETS, json.dumps(targets).encode()


def own_document_entry(document: Document) -> tuple[str, bytes]:
    """The entry to commit before one of our documents is spread."""
    return f"{_OWN}{document.id.topic}\0{document.id.key}", encode_document(document)


def seen_document_key(document_id: DocumentId) -> str:
    """The key of another peer's document in the store."""
    return f"{_SEEN}{document_id.topic}\0{document_id.writer.hex()}\0{document_id.key}"


def _check(key: str, value: bytes) -> None:
    """Reads the entries that this peer can replace. `load_state` refuses a damaged name or list of
    targets."""
    if key.startswith((_OWN, _SEEN)):
        decode_document(value)
    elif key == _MACHINE:
        Machine.parse(value)
    elif key in _SIZES and len(value) != _SIZES[key]:
        raise ValueError(f"{len(value)} bytes, not {_SIZES[key]}")


def _is_copied(
    kept: Machine, present: Machine, nodes: Mapping[str, str], *, matches_kernel: bool
) -> bool:
    """Whether the state came from another machine.

    The kernel's data path survives the services and their state. So a state with another name than
    the data path was put there from outside.
    """
    return not matches_kernel or present.is_copy_of(kept, nodes)


def _new_name() -> PeerName:
    return PeerName.from_random(os.urandom(PEER_NAME_BYTES))


def _incarnation_bytes(incarnation: int) -> bytes:
    return incarnation.to_bytes(_INCARNATION_BYTES, "big")


class SeenDocuments:
    """Stores documents of other peers, at most SEEN_PERIOD_S late."""

    def __init__(self, store: Store, own_name: PeerName) -> None:
        self._is_dirty = asyncio.Event()
        self._store = store
        self._own_name = own_name
        self._dirty: dict[str, Document | None] = {}

    def changed(self, document: Document) -> None:
        """A document is new or has a new state. Ignores our own documents."""
        if self._is_kept(document.id):
            self._dirty[seen_document_key(document.id)] = document
            self._is_dirty.set()

    def removed(self, document_id: DocumentId) -> None:
        """A document was withdrawn or dropped."""
        if self._is_kept(document_id):
            self._dirty[seen_document_key(document_id)] = None
            self._is_dirty.set()

    async def run(self) -> None:
        """Writes changes until cancelled: soon after the first, then once per period."""
        while True:
            await self._is_dirty.wait()
            await asyncio.sleep(SEEN_DELAY_S)
            self._is_dirty.clear()
            await self._write(SEEN_PERIOD_BYTES)
            await asyncio.sleep(SEEN_PERIOD_S - SEEN_DELAY_S)

    async def flush(self) -> None:
        """Writes all changes now. After an error it tries again later."""
        await self._write(None)

    async def _write(self, limit: int | None) -> None:
        """Writes the oldest changes, about `limit` bytes. The others wait for the next period."""
        batch: dict[str, bytes | None] = {}
        size = 0
        for key, document in self._dirty.items():
            if limit is not None and size >= limit:
                self._is_dirty.set()
                break
            batch[key] = encode_document(document) if document else None
            size += len(batch[key] or b"")
        if not batch:
            return
        taken = {key: self._dirty.pop(key) for key in batch}
        try:
            await self._store.commit(batch)
        except StoreError:
            self._dirty = taken | self._dirty
            self._is_dirty.set()

    def _is_kept(self, document_id: DocumentId) -> bool:
        # Links change often and are useless after a restart.
        return document_id.writer != self._own_name and document_id.topic != TOPIC_LINKS
