"""Converts the entries that an earlier release has stored. See docs/formats.md."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping

from weave_runtime.store.protocol import Batch, Store

log = logging.getLogger(__name__)


async def migrate(
    store: Store, version: int, changes_of: Callable[[Mapping[str, bytes]], Batch]
) -> None:
    """Replaces the entries of format `version`, all or none. Raises StoreError.

    The same commit keeps each former value under `format-<version>/<key>`. `changes_of` must know
    old entries by their content: after a rollback, the version of the store does not tell.
    """
    entries = await store.load()
    if changes := changes_of(entries):
        originals = {f"format-{version}/{key}": entries[key] for key in changes if key in entries}
        await store.commit({**originals, **changes})
        log.info("migrated %d records from format %d", len(changes), version)
