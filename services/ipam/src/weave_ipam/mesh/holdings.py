"""Writes the holdings of this peer to Coordination, and reads what the core must know after that.

The holdings are part of the peer's registration. If `RETURNS` has no room for them, they move to
the peer's key in `OVERFLOW` and stay there. So only one key has holdings of a life.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from weave_ipam.codec import fence_book
from weave_ipam.codec.coordination import decode_returns
from weave_ipam.core.values.documents import Fence, Registration
from weave_ipam.core.values.effects import RecordHoldings

# Returns the joined values of some keys.
type Read = Callable[..., Awaitable[bytes]]
# Replaces the value of a key, even by an equal one. Later reads are at least as new as that write.
type Change = Callable[[str, Callable[[bytes], bytes]], Awaitable[object]]


async def record(
    effect: RecordHoldings, read: Read, change: Change
) -> tuple[list[Registration], list[Fence]]:
    """Returns all registrations, and the fences of the donors. Raises DomainError or ValueError."""
    await _write(effect.registration, read, change)
    fences = [fence_book.find(await read(fence_book.key_of(peer)), peer) for peer in effect.donors]
    # A block may move from one key to another between two reads.
    before, value = None, await read(fence_book.RETURNS, *fence_book.OVERFLOW)
    while value != before:
        before, value = value, await read(fence_book.RETURNS, *fence_book.OVERFLOW)
    registrations = list(fence_book.latest(decode_returns(value)).values())
    return registrations, [fence for fence in fences if fence is not None]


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
        await change(overflow, lambda value: fence_book.register(value, [fence_book.short(own)]))
