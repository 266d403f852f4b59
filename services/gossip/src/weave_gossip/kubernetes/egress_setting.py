"""Follows the chart value `egress` for the router, and for the choice of underlay addresses."""

from __future__ import annotations

from functools import partial

from weave_gossip.config import Config
from weave_kubernetes.api import ApiClient
from weave_kubernetes.settings import SettingsFollower
from weave_model.egress import parse_entries
from weave_runtime.filesystem import live_settings
from weave_runtime.filesystem.live_settings import EGRESS, Settings


class EgressSetting:
    """Keeps the egress addresses in `addresses`. `config` has the final ranges."""

    def __init__(self, api: ApiClient, config: Config, addresses: set[bytes]) -> None:
        self._run_dir = config.run_dir
        self._addresses = addresses
        self._parse = partial(parse_entries, ranges=(*config.ipalloc_range, *config.migration_from))
        parsers = {EGRESS: self._parse}
        self.follower = SettingsFollower(
            api, config.live_settings, parsers, config.state_dir, self._apply
        )

    def _apply(self, settings: Settings) -> None:
        entries = self._parse(settings.values[EGRESS])
        self._addresses.clear()
        self._addresses.update(each.to_bytes() for entry in entries for each in entry.addresses)
        live_settings.write(live_settings.for_router(self._run_dir), settings)
