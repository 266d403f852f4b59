"""Finds the senders whose fragments wait in the kernel for datagrams that never complete.

The kernel does not say whose fragments wait. So `fragments` counts for each sender what goes into
reassembly and what comes out. The difference in bytes shows large fragments that stay. Short ones
are counted one by one: a datagram has one, unless a router has divided its fragments again.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

# Packets and bytes, by the address of the sender.
Counts = Mapping[bytes, tuple[int, int]]

# By the length of the address: the headers of a fragment, and those of a whole packet.
_HEADERS = {4: (20, 20), 16: (48, 40)}
# So many bytes count as one fragment.
_FRAGMENT_BYTES = 1024
# The memory that such a fragment takes.
_MEMORY_BYTES = 2048
# The part of the memory from which it counts as filling up. The rest lasts until the router acts.
_FILLING = 1 / 4


@dataclass(frozen=True, slots=True)
class Reading:
    """The counters, in the order in which they were read. They run on meanwhile, so completed
    datagrams are read twice."""

    at: float
    completed_before: Counts = field(default_factory=dict)
    arrived: Counts = field(default_factory=dict)
    short: Counts = field(default_factory=dict)
    completed_after: Counts = field(default_factory=dict)


def wasteful(before: Reading, now: Reading, used: int | None, capacity: int) -> list[bytes]:
    """The senders of one family that fill the memory, with those that left the most first.

    `before` is as old as the oldest waiting fragment. `used` and `capacity` are bytes of memory.
    None: only the counters tell.
    """
    if used is not None and used < _FILLING * capacity:
        return []
    left = {sender: _left(before, now, sender) for sender in now.arrived}
    excess, found = sum(left.values()) - _FILLING * capacity / _MEMORY_BYTES, []
    for sender in sorted(left, key=lambda each: -left[each]):
        if excess <= 0:
            break
        found.append(sender)
        excess -= left[sender]
    return found


def _left(before: Reading, now: Reading, sender: bytes) -> int:
    """At least so many fragments between the readings became no datagram."""

    def since(old: Counts, new: Counts) -> tuple[int, int]:
        first, last = old.get(sender, (0, 0)), new.get(sender, (0, 0))
        # A counter begins again after its sender has paused.
        is_new = sender not in before.arrived or last < first
        return last if is_new else (last[0] - first[0], last[1] - first[1])

    fragments, bytes_in = since(before.arrived, now.arrived)
    datagrams, bytes_out = since(before.completed_before, now.completed_after)
    of_fragment, of_datagram = _HEADERS[len(sender)]
    payload = bytes_in - fragments * of_fragment - (bytes_out - datagrams * of_datagram)
    return max(0, payload // _FRAGMENT_BYTES, since(before.short, now.short)[0] - datagrams)
