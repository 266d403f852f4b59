"""Writes the holdings of this peer to Coordination, and reads what the core must know after that.

The holdings are part of the peer's registration. If `RETURNS` has no room for them, they move to
the peer's key in `OVERFLOW` and stay there. So only one key has holdings of a life.
"""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable

from weave_ipam.codec import fence_book
from weave_ipam.codec.coordination import decode_returns, encode_returns, marker_of
from weave_ipam.core.values.documents import Fence, Registration
from weave_ipam.core.values.effects import RecordHoldings
from weave_model.errors import NotReady

MAX_READS = 5

# Returns the joined values of some keys.
type Read = Callable[..., Awaitable[bytes]]
# Replaces the value of a key, even by an equal one. Later reads are at least as new as that write.
type Change = Callable[[str, Callable[[bytes], bytes]], Awaitable[object]]


async def record(
    effect: RecordHoldings, read: Read, change: Change
) -> tuple[list[Registration], list[Fence]]:
    """Returns the registrations, and the fences of the donors. Raises DomainError or ValueError."""
    await _write(effect.registration, read, change)
    fences = [fence_book.find(await read(fence_book.key_of(peer)), peer) for peer in effect.donors]
    if effect.has_claim:
        value = await _snapshot(read)
    else:
        peers = effect.registration.peer, *effect.donors
        value = await read(fence_book.RETURNS, *sorted(set(map(fence_book.overflow_of, peers))))
    registrations = fence_book.valid(decode_returns(value), marker_of(value))
    return registrations, [fence for fence in fences if fence is not None]


async def _snapshot(read: Read) -> bytes:
    """Returns all keys as they were at one time. A block may move from one key to another."""
    before = None
    for _ in range(MAX_READS):
        first, others = await read(fence_book.RETURNS), await read(*fence_book.OVERFLOW)
        if not others or (first, others) == before:
            return first + others
        before = first, others
    raise NotReady("other peers change their registrations all the time")


async def _write(own: Registration, read: Read, change: Change) -> None:
    overflow = fence_book.overflow_of(own.peer)
    present = fence_book.latest(decode_returns(await read(overflow))).get(own.peer)
    overflows = present is not None and present.epoch == own.epoch and present.holdings is not None

    def fill(value: bytes) -> bytes:
        nonlocal overflows
        value, rest = fence_book.fill(value, [own])
        overflows = bool(rest)
        return value

    if not overflows:
        await change(fence_book.RETURNS, fill)
    if overflows:
        marker = await _marker(read, change)
        marked = own._replace(holdings=own.holdings and own.holdings._replace(marker=marker))
        await change(overflow, lambda value: fence_book.register(value, [fence_book.short(marked)]))


async def _marker(read: Read, change: Change) -> int:
    """Returns the marker of `RETURNS`, and gives that key one if it has none."""
    marker = marker_of(await read(fence_book.RETURNS))

    def mark(value: bytes) -> bytes:
        nonlocal marker
        marker = marker_of(value) or 1 + secrets.randbits(63)
        return encode_returns(decode_returns(value), marker)

    if not marker:
        await change(fence_book.RETURNS, mark)
    return marker
