"""Refuses a change of the range that would cut pods off."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from weave_ipam.codec.documents import decode_ring
from weave_ipam.core.ring.widening import fits
from weave_ipam.core.values.options import FamilyOptions
from weave_ipam.core.values.records import State
from weave_model.attachment import NODE_CONTAINER_ID
from weave_model.prefix import Prefix


def pod_addresses(state: State, boot_generation: int) -> list[Prefix]:
    """The addresses that pods have got since the machine booted."""
    return [
        address
        for allocation in state.allocations.values()
        if allocation.key.container_id != NODE_CONTAINER_ID
        and allocation.generation >= boot_generation
        for address in allocation.addresses
    ]


def accepted(
    wanted: Iterable[FamilyOptions], state: State, entries: Mapping[str, bytes], pods: list[Prefix]
) -> tuple[tuple[FamilyOptions, ...], str]:
    """Returns the ranges to run with, and the reason if a stored one replaces a wanted one."""
    families, refusal = [], ""
    for options in wanted:
        own, new = state.documents.get(options.family), options.universe
        if own is None or new.contains(own.universe):
            families.append(options)
            continue
        if new.contains(own.first_range):
            # A widening can be taken back until a peer owns a part of the added space.
            seen = (decode_ring(value) for key, value in entries.items() if key.startswith("seen/"))
            ring = (each for each in (own, *seen) if each.first_range == own.first_range)
            is_refused = not all(fits(each, new) for each in ring)
        else:
            is_refused = any(map(own.universe.contains, pods))
        families.append(FamilyOptions(own.universe, own.universe) if is_refused else options)
        if is_refused:
            refusal = (
                f"the range {own.universe} is in use and cannot change to {new}: set "
                f"IPALLOC_RANGE to {own.universe} or a range that contains it. Nothing was deleted"
            )
    used = [
        own.universe for own in state.documents.values() if any(map(own.universe.contains, pods))
    ]
    if used and {each.family for each in used}.isdisjoint(each.family for each in families):
        refusal = (
            f"pods have only the range {used[0]}: add it to IPALLOC_RANGE. Nothing was deleted"
        )
        families = [FamilyOptions(each, each) for each in used]
    return tuple(families), refusal
