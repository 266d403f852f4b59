"""Takes the chart value `egress` from gossip's copy."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from weave_model.egress import Entry, check_ranges, parse_entries
from weave_model.errors import Invalid
from weave_model.prefix import Prefix
from weave_router.config import Config
from weave_runtime.filesystem import live_settings
from weave_runtime.tasks.retried import Retried


class Setting(NamedTuple):
    """The entries, and the version of the ConfigMap that has them."""

    entries: tuple[Entry, ...]
    version: int


class Live(NamedTuple):
    """The version of the ConfigMap at the start, and later values. 0 and None: there is none."""

    version: int = 0
    changes: AsyncIterator[Setting] | None = None


async def first(config: Config) -> tuple[Config, Live]:
    """The options with the entries to start with. Waits for gossip's copy. Raises Invalid."""
    ranges, live = (*config.ipalloc_range, *config.migration_from), Live()
    if config.live_settings and not config.egress:
        changes = settings(config.run_dir, ranges)
        entries, version = await anext(changes)
        config, live = replace(config, egress=entries), Live(version, changes)
    try:
        check_ranges(config.egress, ranges)
    except ValueError as error:
        raise Invalid(f"option egress: {error}") from error
    return config, live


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
