"""Rules of a feature whose module most nodes never load."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from weave_router.core.rules.chain import Chain


@dataclass(frozen=True, slots=True)
class Addition:
    """Its own sets and chains, and its rules in those of others, by the name of the chain."""

    sets: Mapping[str, str] = field(default_factory=dict)
    chains: Sequence[Chain] = ()
    from_tunnel: Sequence[str] = ()
    guard_fwd: Sequence[str] = ()
    few_neighbours: Sequence[str] = ()
    # A chain that may translate the source of a pod instead of the masquerade. Empty: none.
    before_masquerade: str = ""
