"""Gives each entry of the option `egress` a slot: the number in its marks and its routing table.

Marks and routes cannot change in one transaction. So an entry keeps its slot when others come and
go. The name of an empty set tells the slot to the next process.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator, Mapping, Sequence

from weave_model.egress import MAX_ENTRIES, Entry
from weave_router.core.state import EGRESS_SETS

# In the order of the option.
Slots = Mapping[int, Entry]


def note(slot: int, entry: Entry) -> str:
    """The name of the set. It stays if only the addresses of the entry change."""
    subject = " ".join([entry.selector, *map(str, entry.to)])
    return f"{_stem(slot)}{hashlib.sha256(subject.encode()).hexdigest()[:12]}"


def notes(slots: Slots) -> list[str]:
    """The names of all these sets."""
    return [note(*each) for each in slots.items()]


def assign(entries: Sequence[Entry], noted: Collection[str]) -> Slots:
    """Without notes, as after a release that had none, each entry gets its position."""
    every = range(MAX_ENTRIES)
    kept = {e: slot for e in entries for slot in every if noted and note(slot, e) in noted}

    def was_taken(slot: int) -> bool:
        return any(name.startswith(_stem(slot)) for name in noted)

    # The table of a slot that has just become free may still lead to the former gateway.
    free: Iterator[int] = iter(sorted(sorted({*every} - {*kept.values()}), key=was_taken))
    return {kept[entry] if entry in kept else next(free): entry for entry in entries}


def _stem(slot: int) -> str:
    return f"{EGRESS_SETS}_slot{slot}_"
