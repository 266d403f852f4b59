"""The status of the address families, with the texts of Weave Net."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.requests.kinds import AllocateRequest, ClaimRequest
from weave_ipam.core.requests.queue import RequestQueue
from weave_ipam.core.takeover.takeovers import Takeovers
from weave_ipam.core.values.peers import Peers
from weave_ipam.core.values.results import AddressConflict, FamilyStatus, Share, Status
from weave_model.prefix import Prefix

ALL_UNREACHABLE = "all IP ranges owned by unreachable peers - use 'rmpeer' if they are dead"
# Then the fault is more likely here, and the owners are alive.
NEVER_REACHED = "all IP ranges owned by unreachable peers - this node has not reached them yet"
WAITING = "waiting for IP(s) to become available"
READY = "ready"
# For comparison: in a cluster of a thousand peers each one has a few blocks.
MANY_BLOCKS = 8192
_MANY_FOR_EACH = 8
# The warning comes when this part of the default subnet is free, or twice as much by rounding.
SCARCE_PARTS = 8


def describe(
    pools: tuple[Pool, ...],
    peers: Peers,
    queue: RequestQueue,
    takeovers: Takeovers,
    obstacle: str | None,
) -> Status:
    """Returns everything that `weave status ipam` shows."""
    delay = takeovers.removals.missing()
    families = tuple(_family(pool, peers, queue, obstacle, delay) for pool in pools)
    if unrecorded := takeovers.recorder.waits_for():
        troubles = *families[0].troubles, f"granted IPs are unused: waiting for {unrecorded}"
        families = replace(families[0], troubles=troubles), *families[1:]
    unready = next((family.status for family in families if not family.ready), "")
    reason = obstacle if obstacle is not None else unready
    return Status(families, not reason, reason)


def status_text(pool: Pool, peers: Peers, queue: RequestQueue) -> str:
    """Returns the status in the words of Weave Net.

    If several texts apply, the first one in this order counts: the election, unreachable owners,
    waiting requests, ready.
    """
    view = pool.ring.view
    if view is None:
        return pool.ring.initial.status()
    if not any(peers.is_reachable(segment.owner) for segment in view.segments):
        is_known = any(peers.info(segment.owner) for segment in view.segments)
        return ALL_UNREACHABLE if is_known else NEVER_REACHED
    if queue.wanted_prefixes(pool.family):
        return WAITING
    return READY


def _family(
    pool: Pool, peers: Peers, queue: RequestQueue, obstacle: str | None, delay: str
) -> FamilyStatus:
    text = status_text(pool, peers, queue)
    allocates, claims = queue.waiting(AllocateRequest), queue.waiting(ClaimRequest)
    return FamilyStatus(
        universe=pool.options.universe,
        default_subnet=pool.options.default_subnet,
        status=text,
        # Pods keep their addresses while a request waits, so this node still works.
        ready=text in (READY, WAITING) and obstacle is None,
        shares=_shares(pool, peers),
        ring=pool.ring.report.ring if pool.ring.view is not None else None,
        active=len(pool.space.used),
        quarantined=len(pool.space.quarantined),
        free=pool.space.free_count(),
        usable=pool.space.usable_count(pool.options.universe),
        pending=(*claims, *allocates),
        pending_allocates=len(allocates),
        pending_claims=len(claims),
        conflicting=_conflicts(pool, queue),
        troubles=_troubles(pool, peers, delay),
        exhausted=pool.exhaustion(),
        scarcity=_scarcity(pool, peers, delay),
    )


def _scarcity(pool: Pool, peers: Peers, delay: str) -> str:
    view, subnet, available = pool.ring.view, pool.options.default_subnet, pool.available()
    if view is None or not available or available * SCARCE_PARTS >= subnet.size:
        return ""
    parts = [f"{subnet} is running out of addresses: {available} to {2 * available} are left"]
    unowned = sum([prefix.size for prefix in pool.ring.unowned()])
    away = sum([size for peer, size in view.sizes().items() if not peers.is_reachable(peer)])
    if unowned and delay:
        parts.append(f"{unowned} of removed nodes are waiting for {delay}")
    if away:
        parts.append(f"{away} are owned by unreachable peers: start those, or remove them")
    return ". ".join(parts if len(parts) > 1 else [*parts, "Widen the range"])


def _troubles(pool: Pool, peers: Peers, delay: str) -> tuple[str, ...]:
    """`delay` is what the claims wait for. Empty if they do not wait."""
    size = sum(prefix.size for prefix in pool.ring.unowned())
    text = f"{size} IPs without an owner are unused: waiting for {delay}"
    unused = text if size and delay else ""
    rejected = pool.ring.initial.rejected | pool.ring.report.rejected
    found = [f"{peers.label(writer)}: {reason}" for writer, reason in rejected.items()]
    found += filter(None, (pool.ring.contradiction(), _crowding(pool, peers), unused))
    return tuple(found)


def _crowding(pool: Pool, peers: Peers) -> str:
    """Returns a warning if the ring has very many blocks, with the two peers that own most of them.

    There is no hard limit, because it would take addresses that pods use.
    """
    blocks = pool.ring.report.ring.blocks if pool.ring.report.ring is not None else ()
    if len(blocks) <= max(MANY_BLOCKS, _MANY_FOR_EACH * len(peers.names)):
        return ""
    owners = Counter(block.owner for block in blocks).most_common(2)
    most = " and ".join(f"{peers.label(owner)} ({count})" for owner, count in owners)
    return (
        f"the ring has {len(blocks)} blocks, and each block costs a route on every node:"
        f" {most} own the most"
    )


def _shares(pool: Pool, peers: Peers) -> tuple[Share, ...]:
    if pool.ring.view is None:
        return ()
    sizes = pool.ring.view.sizes()
    total = pool.options.universe.size
    return tuple(
        Share(
            peer=peer,
            nickname=peers.nickname(peer),
            reachable=peers.is_reachable(peer),
            self_=peer == peers.me,
            addresses=sizes[peer],
            fraction=sizes[peer] / total,
        )
        for peer in sorted(sizes, key=lambda peer: (peer != peers.me, peer))
    )


def _conflicts(pool: Pool, queue: RequestQueue) -> tuple[AddressConflict, ...]:
    found = []
    view, duplicates = pool.ring.view, pool.conflicts.duplicates
    for number in sorted(pool.space.conflicting | (duplicates.keys() & pool.space.used.keys())):
        owner = view.owner_of(number) if view is not None else None
        if owner == pool.me and number not in duplicates:
            continue  # this peer is about to list the address
        key = pool.space.used[number]
        allocation = queue.ledger.get(key)
        assert allocation is not None
        found.append(
            AddressConflict(
                address=Prefix.host(pool.family, number),
                key=key,
                owner=owner,
                since=allocation.since,
                also_at=duplicates[number][0] if number in duplicates else None,
            )
        )
    return tuple(found)
