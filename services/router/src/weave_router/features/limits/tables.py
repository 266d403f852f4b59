"""Reads the sizes of kernel tables, in the network namespace of the calling thread."""

from __future__ import annotations

from pathlib import Path

from weave_model.prefix import Family
from weave_router.core.planner.switches import REASSEMBLY_MEMORY
from weave_router.features.limits.core.rules import USUAL_NEIGHBOURS
from weave_router.kernel import sysctl


def neighbours() -> tuple[int, ...]:
    """The size of each family's neighbour table. Only the first namespace can read it."""
    sizes = (sysctl.read(f"net/ipv{family}/neigh/default/gc_thresh3") for family in Family)
    return tuple(int(each or USUAL_NEIGHBOURS) for each in sizes)


def reassembly(family: Family) -> tuple[int | None, int]:
    """The bytes of waiting fragments, and the most. None: conntrack does not tell those of IPv6."""
    most = int(sysctl.read(REASSEMBLY_MEMORY[family]) or 0)
    if family is Family.IPV6:
        return None, most
    # The last line is "FRAG: inuse 0 memory 0".
    return int(Path("/proc/thread-self/net/sockstat").read_text().split()[-1]), most
