"""Applies the chart values `networkPolicy.nameServers`, `.staging` and `.record` while npc runs."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from weave_kubernetes.api import ApiClient
from weave_kubernetes.settings import Parse, SettingsFollower
from weave_npc.config import NAME_SERVERS, Config, parse_name_server, parse_recorded
from weave_npc.core.verdicts.staging import Staging
from weave_runtime.filesystem import live_settings
from weave_runtime.filesystem.live_settings import Settings


class ChartValues:
    """Belongs to one event loop. An option that differs from its default stays as it is."""

    def __init__(self, config: Config, api: ApiClient) -> None:
        self.name_servers = config.name_servers
        self.staging = config.staging
        self.record = config.record
        self.version = 0
        # Until then the defaults could enforce staged policies.
        self.is_read = asyncio.Event()
        self._config = config
        self._api = api

    async def follow(self, on_change: Callable[[], None]) -> None:
        """Follows until it is cancelled. Returns at once without a ConfigMap."""
        config, parsers = self._config, dict[str, Parse]()
        if config.name_servers == NAME_SERVERS:
            parsers[live_settings.NAME_SERVERS] = _name_servers
        if config.staging is Staging.NONE:
            parsers[live_settings.STAGING] = _staging
        if not config.record:
            parsers[live_settings.RECORD] = _record
        if not (config.live_settings and parsers):
            self.is_read.set()
            return

        def apply(settings: Settings) -> None:
            if text := settings.values.get(live_settings.NAME_SERVERS):
                self.name_servers = _name_servers(text)
            if text := settings.values.get(live_settings.STAGING):
                self.staging = _staging(text)
            if (text := settings.values.get(live_settings.RECORD)) is not None:
                self.record = _record(text)
            self.version = settings.version
            on_change()

        place, folder = config.live_settings, config.state_dir
        follower = SettingsFollower(self._api, place, parsers, folder, apply)
        await follower.start()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(follower.run())
            await follower.is_known.wait()
            self.is_read.set()


def _name_servers(text: str) -> tuple[str, ...]:
    try:
        return tuple(map(parse_name_server, live_settings.items(text) or [""]))
    except ValueError as error:
        raise ValueError(f"{text!r}: {error}") from error


def _record(text: str) -> tuple[str, ...]:
    try:
        return tuple(map(parse_recorded, live_settings.items(text)))
    except ValueError as error:
        raise ValueError(f"{text!r}: {error}") from error


def _staging(text: str) -> Staging:
    try:
        return Staging(text.strip())
    except ValueError:
        raise ValueError(f"{text!r}: expected false, true or admin") from None
