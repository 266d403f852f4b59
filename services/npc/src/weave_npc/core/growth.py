"""Turns readings of the kernel's counters into what was added since the last reading.

npc never resets a counter, because each transaction makes other programs read the ruleset again. A
counter ends `LIFE_S` after its last packet, and a later packet begins a new one.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

LIFE_S = 180


class Reading(NamedTuple):
    """One counter. Times are those of the monotonic clock."""

    packets: int
    last_s: float


@dataclass(slots=True)
class Growth:
    """The counters of one set, by key."""

    known: dict[bytes, Reading] = field(default_factory=dict)

    def take(self, found: Mapping[bytes, Reading], now_s: float) -> dict[bytes, Reading]:
        """The packets that were added to each counter."""
        grown = {}
        for key, new in found.items():
            old = self.known.get(key)
            before = old.packets if old and _continues(old, new) else 0
            if new.packets > before:
                grown[key] = Reading(new.packets - before, new.last_s)
        # The kernel's list may skip an element while others come and go.
        self.known = {key: old for key, old in self.known.items() if old.last_s + LIFE_S > now_s}
        self.known.update(found)
        return grown


def _continues(old: Reading, new: Reading) -> bool:
    """After its time, a counter can only have lived on through a packet before its last one."""
    return new.packets >= old.packets + (2 if new.last_s > old.last_s + LIFE_S else 0)
