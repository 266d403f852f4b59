"""Converts the ring documents and fences of format 1. See docs/formats.md.

Format 1 has no lives. Each of its peers continues in its first life, with its blocks and their
generations. A takeover gave the blocks a higher generation, so all owners stay the same.

Field 6 of a document was the revision of a fence, and is now the number of the last grant. The
content cannot tell these two apart. It need not, because grants may begin with any number.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from weave.ipam.v1 import ring_pb2
from weave.ipam.v1.format1_pb2 import Format1
from weave_ipam.codec.values import parse
from weave_ipam.core.values.documents import Fence
from weave_model.peer import PEER_NAME_BYTES, PeerName
from weave_model.ring import FIRST, Epoch


def changes(entries: Mapping[str, bytes]) -> dict[str, bytes | None]:
    """The new value of each entry of format 1."""
    found: dict[str, bytes | None] = {}
    for key, value in entries.items():
        kind = key.partition("/")[0]
        if kind in ("departed", "owed"):
            # Notes about unfinished takeovers. Generations and claims decide about that space now.
            found[key] = None
        elif kind in ("ring", "aside", "seen"):
            with suppress(ValueError):
                found[key] = ring(value, None if kind == "seen" else entries.get("name"))
    return {key: value for key, value in found.items() if value != entries[key]}


def ring(payload: bytes, own_name: bytes | None = None) -> bytes:
    """A ring document of either format in format 2. Raises ValueError.

    Grants of format 1 have no numbers, and only their donor can choose them. It passes `own_name`.
    Other peers leave these grants out until the donor publishes them again.
    """
    old, new = Format1.RingDocument(), ring_pb2.RingDocument()
    parse(old, payload)
    has_debts = len(old.owed_to) == PEER_NAME_BYTES
    if has_debts:
        old.ClearField("owed")
        old.ClearField("owed_to")
    parse(new, old.SerializeToString() if has_debts else payload)
    if not has_debts and not old.receipts and all(grant.number for grant in new.grants):
        return payload
    new.DiscardUnknownFields()
    for grant in [each for each in new.grants if not each.number]:
        if own_name in (None, grant.to):
            new.grants.remove(grant)
        else:
            new.granted += 1
            grant.number, grant.epoch = new.granted, FIRST
    return new.SerializeToString(deterministic=True)


@dataclass(frozen=True, slots=True)
class Removals:
    """Decides which fences of format 1 still count. Such a fence does not say whether its peer has
    come back since.

    `obeyed` is the revision of the last fence after which this peer has given up its space.
    `writers` are the other peers with a stored ring document, as text.
    """

    obeyed: int = 0
    writers: frozenset[str] = frozenset()

    @classmethod
    def of(cls, entries: Mapping[str, bytes]) -> Removals:
        """Takes both from the entries of the store."""
        writers = (key.rpartition("/")[2] for key in entries if key.startswith("seen/"))
        return cls(int(entries.get("fence", b"0")), frozenset(writers))

    def fence(self, value: bytes, peer: PeerName, me: PeerName) -> Fence | None:
        """The fence that replaces the one of format 1 in a value of Coordination. None: there is
        none, or the peer has come back. Raises ValueError."""
        book, removal = ring_pb2.Fences(), Format1.Removal()
        parse(book, value)
        for entry in book.fences:
            if len(entry.peer) == PEER_NAME_BYTES:
                continue
            parse(removal, entry.peer)
            is_back = entry.epoch <= self.obeyed if peer == me else str(peer) in self.writers
            if removal.peer == peer and not is_back:
                # Claims wait for an unknown claimant, and that one may have left long ago.
                claimant = PeerName(removal.claimant) if peer == me else me
                return Fence(peer, Epoch(FIRST + 1), claimant)
        return None
