"""Kernel settings of a node that change which packets it accepts."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Filters:
    """Sysctls of a node that change which packets the kernel accepts."""

    rp_filter: int
    bridge_nf: int

    def __str__(self) -> str:
        return f"rp_filter{self.rp_filter}-nf{self.bridge_nf}"


ALL_FILTERS = [Filters(rp_filter, nf) for rp_filter in (0, 1, 2) for nf in (0, 1)]
# The most lenient and the strictest.
OF_EACH_PUSH = (Filters(0, 0), Filters(1, 1))
