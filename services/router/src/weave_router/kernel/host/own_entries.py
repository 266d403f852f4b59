"""Recognises the events of the router's own neighbour and FDB entries.

The kernel reports most of these without the port of the socket that made the change. Each new peer
would look like a change by another program, and cause a comparison of the whole kernel.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping

from weave_netlink.wire import Message
from weave_router.core.changes.diff import Add, Change, Operation, Remove
from weave_router.core.state import FdbEntry, Neighbour
from weave_router.kernel.netlink import neighbours


class OwnEntries:
    """One thread may call `expect` while another one calls `take`."""

    def __init__(self) -> None:
        self._expected: set[tuple[int, Hashable]] = set()

    def expect(self, operations: Iterable[Operation]) -> None:
        """The router is about to apply these. Events of earlier ones count as foreign from now on,
        because they may contradict these."""
        expected: set[tuple[int, Hashable]] = set()
        for operation in operations:
            match operation:
                case Add(FdbEntry() as entry) | Change(_, FdbEntry() as entry):
                    expected.add((neighbours.RTM_NEWNEIGH, entry))
                case Remove(FdbEntry() | Neighbour() as gone):
                    expected.add((neighbours.RTM_DELNEIGH, gone.key))
                case _:
                    pass
        self._expected = expected

    def take(self, message: Message, names: Mapping[int, str]) -> bool:
        """Whether an event tells of an expected change. Each change explains one event."""
        expected = self._expected
        if not expected:
            return False
        event = message.kind, neighbours.decode_key(message, names)
        is_expected = event in expected
        expected.discard(event)
        return is_expected
