"""Durable state of a service, in SQLite or Redis."""

from __future__ import annotations

from typing import TYPE_CHECKING

from weave_runtime.store.protocol import Batch, Format, Store, StoreError

if TYPE_CHECKING:
    from pathlib import Path

    from weave_runtime.store.protocol import Backend

FORMAT_1 = Format(1, 1)

__all__ = ["Batch", "Format", "Store", "StoreError", "open_store"]


async def open_store(
    url: str, state_dir: Path, *, owner: str, own_format: Format = FORMAT_1
) -> Store:
    """Opens the store of a service. Empty `url`: SQLite in `state_dir`, otherwise Redis.

    `owner` separates services and nodes that share one Redis. Raises StoreError.
    """
    backend: Backend
    if url:
        from weave_runtime.store.redis import RedisBackend

        backend = await RedisBackend.open(url, owner)
    else:
        from weave_runtime.store.sqlite import SqliteBackend

        backend = await SqliteBackend.open(state_dir)
    return await Store.open(backend, own_format)
