"""Takes the chart value `egress` from gossip's copy."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection
from pathlib import Path
from typing import NamedTuple

from weave_model.egress import Entry, parse_entries
from weave_model.prefix import Prefix
from weave_runtime import live_settings
from weave_runtime.retried import Retried


class Setting(NamedTuple):
    """The entries, and the version of the ConfigMap that has them."""

    entries: tuple[Entry, ...]
    version: int


async def settings(run_dir: Path, ranges: Collection[Prefix]) -> AsyncIterator[Setting]:
    """The first good value, and each later one. `ranges` are those of pods."""
    with Retried("take the value egress") as work:
        async for found in live_settings.copies(run_dir):
            try:
                entries = parse_entries(found.values[live_settings.EGRESS], ranges)
            except (KeyError, ValueError) as error:
                work.failed(error, is_lasting=True)
            else:
                work.succeeded()
                yield Setting(entries, found.version)
