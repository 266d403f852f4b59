"""The two ways to run programs at devices: tcx (Linux 6.6 and later), or filters of the queueing
discipline clsact."""

from __future__ import annotations

import errno
import socket
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol

from weave_netlink.socket import NetlinkSocket
from weave_netlink.wire import Request
from weave_router.features.fast_path.kernel.library import EGRESS, INGRESS, Library
from weave_router.kernel.netlink import queues

# All programs of the router, of any release.
_PREFIX = "weave_"
_PARENTS = {INGRESS: queues.ARRIVING, EGRESS: queues.LEAVING}


@dataclass(frozen=True, slots=True)
class Program:
    """A loaded program."""

    name: str
    descriptor: int
    id: int


@dataclass(frozen=True, slots=True)
class Present:
    """The programs at a device: the ids of ours by direction, and the names of the others."""

    ours: Mapping[int, frozenset[int]]
    others: tuple[str, ...]

    @property
    def count(self) -> int:
        """How many programs of the router run there."""
        return sum(map(len, self.ours.values()))


class Places(Protocol):
    """One of the two ways. The methods raise OSError."""

    # Whether a device has only one place, so that the next program fails.
    is_single: bool

    def at(self, index: int) -> Present:
        """The programs at a device."""

    def change(self, index: int, present: Present, wanted: Mapping[int, Program]) -> None:
        """Leaves exactly these programs of the router at a device, by direction. Those of others
        stay."""


class Tcx:
    """A device has programs in any number, and needs no queueing discipline."""

    is_single = False

    def __init__(self, library: Library) -> None:
        self._library = library

    def is_possible(self) -> bool:
        """Whether the kernel has it."""
        try:
            self._library.attached(socket.if_nametoindex("lo"), INGRESS)
        except OSError:
            return False
        return True

    def at(self, index: int) -> Present:
        """See `Places`."""
        return _sorted(
            {
                way: [(each.name, each.id) for each in self._library.attached(index, way)]
                for way in _PARENTS
            }
        )

    def change(self, index: int, present: Present, wanted: Mapping[int, Program]) -> None:
        """See `Places`."""
        for way, ids in present.ours.items():
            program = wanted.get(way)
            if program is not None and program.id not in ids:
                self._library.attach(program.descriptor, index, way)
            for number in ids - ({program.id} if program is not None else set()):
                self._library.detach(number, index, way)


class Clsact:
    """A device has one queueing discipline for its filters, clsact or ingress. It is ours if a
    program of the router was there first."""

    is_single = True

    def __init__(self, rtnetlink: NetlinkSocket) -> None:
        self._rtnetlink = rtnetlink

    def at(self, index: int) -> Present:
        """See `Places`."""
        return _sorted({way: self._listed(index, parent) for way, parent in _PARENTS.items()})

    def _listed(self, index: int, parent: int) -> list[tuple[str, int]]:
        try:
            answer = self._rtnetlink.dump(queues.dump_filters(index, parent))
        except OSError as error:
            # The kernel was built without filters.
            if error.errno != errno.EOPNOTSUPP:
                raise
            return []
        return [(each.name, each.program) for each in queues.decode_filters(answer)]

    def change(self, index: int, present: Present, wanted: Mapping[int, Program]) -> None:
        """See `Places`."""
        additions = [
            queues.set_program(index, _PARENTS[way], program.name, program.descriptor)
            for way, program in wanted.items()
            if present.ours[way] != {program.id}
        ]
        removals = [
            queues.remove_program(index, _PARENTS[way])
            for way, ids in present.ours.items()
            if ids and way not in wanted
        ]
        if present.count and not wanted and not present.others:
            removals = [queues.remove_clsact(index)]
        if additions and not present.count:
            self._begin(index, additions)
        else:
            self._rtnetlink.execute_all([*additions, *removals])

    def _begin(self, index: int, additions: list[Request]) -> None:
        """Adds clsact and its first filters at once, so that a killed router leaves no clsact
        without a filter. That would look like one of another program."""
        clsact = queues.add_clsact(index)
        failures = self._rtnetlink.execute([clsact, *additions])
        if not failures:
            return
        if failures[0].request is clsact:
            undo = [queues.remove_program(index, parent) for parent in _PARENTS.values()]
        else:
            undo = [queues.remove_clsact(index)]
        self._rtnetlink.execute(undo)
        code = failures[0].error.errno
        if code == errno.ENOENT:
            text = "it needs the modules sch_ingress and cls_bpf (NET_SCH_INGRESS, NET_CLS_BPF)"
            raise OSError(errno.EOPNOTSUPP, text)
        raise failures[0].error


def choose(library: Library, rtnetlink: NetlinkSocket) -> Places:
    """The way that this kernel has."""
    tcx = Tcx(library)
    return tcx if tcx.is_possible() else Clsact(rtnetlink)


def _sorted(found: Mapping[int, list[tuple[str, int]]]) -> Present:
    """Tells our programs from the others."""
    ours = {
        way: frozenset(number for name, number in programs if name.startswith(_PREFIX))
        for way, programs in found.items()
    }
    every = [name for programs in found.values() for name, _ in programs]
    return Present(ours, tuple(name for name in every if not name.startswith(_PREFIX)))
