"""The node's own overlay address. This peer must own it, because answers go to the owner.

A pod keeps an address that another peer owns now, until the pod ends. A node does not end, so it
takes another address.
"""

from __future__ import annotations

from collections.abc import Mapping

from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.requests.kinds import Waiting
from weave_ipam.core.values.records import Allocation
from weave_model.attachment import NODE_CONTAINER_ID
from weave_model.prefix import Family, Prefix


def lost_addresses(
    allocation: Allocation, pools: Mapping[Family, Pool], waiting: Waiting, *, knows_ring: bool
) -> frozenset[Prefix]:
    """Returns the addresses that the node itself has to replace. Empty for an attachment of a pod.

    An address outside the range is always lost. If another peer owns the address, this peer first
    requests it from the owner, and `waiting` gets the reason. So a peer that was removed by mistake
    can keep its address. If `knows_ring` is False, the owners are unknown, and no address inside
    the range is lost.
    """
    if allocation.key.container_id != NODE_CONTAINER_ID:
        return frozenset()
    return frozenset(
        address
        for address in allocation.addresses
        if (pool := pools.get(address.family)) is not None
        and (
            not pool.options.universe.contains(address)
            or (knows_ring and _is_lost(address, pool, waiting))
        )
    )


def _is_lost(address: Prefix, pool: Pool, waiting: Waiting) -> bool:
    if not pool.is_owned_elsewhere(address):
        return False
    # This peer repeats its request even after a refusal. If there is no other free address, the
    # owner may still grant this one later.
    waiting.prefixes.append(address)
    if pool.block_requests.has_failed(address):
        return True
    waiting.reasons.append(f"address {address} from {pool.owner_label(address.address)}")
    return False
