"""Follows the ConfigMap of `weave_runtime.filesystem.live_settings`.

A wrong or missing value changes nothing: the last good one stays, also over a restart, and the
status of the service names the fault.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path

from weave_kubernetes.answers import Object
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, with_query
from weave_kubernetes.mirror import Mirror
from weave_runtime.filesystem import live_settings
from weave_runtime.filesystem.live_settings import Settings
from weave_runtime.tasks.pulse import pulse
from weave_runtime.tasks.retried import Retried

# Raises ValueError with what it expects.
Parse = Callable[[str], object]

_PATIENCE_S = 2.0
# How often a lost file or a failed write is made up for.
_KEEP_S = 30.0

log = logging.getLogger(__name__)


class SettingsFollower:
    """Belongs to one event loop. Call `start`, and then `run`. `apply` gets the values in force,
    also again without a change."""

    def __init__(
        self,
        api: ApiClient,
        place: str,
        parsers: Mapping[str, Parse],
        state_dir: Path,
        apply: Callable[[Settings], None],
    ) -> None:
        """`place` is `namespace/name`. `parsers` has the wanted keys."""
        namespace, self._name = place.split("/")
        query = {"fieldSelector": f"metadata.name={self._name}"}
        path = with_query(f"/api/v1/namespaces/{namespace}/configmaps", query)
        self._mirror = Mirror(api, path, _read, self._take, random.Random())
        self._parsers = parsers
        self._state_dir = state_dir
        self._apply = apply
        self._reading = {key: Retried(f"take {key} from the ConfigMap {place}") for key in parsers}
        self._keeping = Retried(f"keep the values of the ConfigMap {place}")
        stored = live_settings.read(state_dir)
        good = {key: stored.values[key] for key in parsers if not self._fault(key, stored)}
        self.settings = Settings(good, stored.version)
        # Set when there are stored values, or the API server has answered.
        self.is_known = asyncio.Event()

    async def start(self) -> None:
        """Asks once, because the stored values may be from before a rollback. Without an answer
        they apply, and `run` reports the cause."""
        try:
            async with asyncio.timeout(_PATIENCE_S):
                await self._mirror.read_list()
        except TimeoutError, ApiAway, ApiRefused:
            self._keep()

    async def run(self) -> None:
        """Follows until it is cancelled."""
        with ExitStack() as stack:
            for work in (*self._reading.values(), self._keeping):
                stack.enter_context(work)
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._mirror.run())
                while True:
                    await pulse(_KEEP_S)
                    self._keep()

    def _take(self, found: Mapping[str, Settings]) -> None:
        told, values = found.get(self._name), dict(self.settings.values)
        for key, work in self._reading.items():
            fault = self._fault(key, told) if told else "it does not exist; run `helm upgrade`"
            if told and not fault and values.get(key) != told.values[key]:
                values[key] = told.values[key]
                log.info("took a value of the chart", extra={"key": key, "value": values[key]})
            kept = "The last good value stays" if key in values else "This node has no value yet"
            work.note(fault and f"{fault}. {kept}", is_lasting=True)
        is_whole = not any(work.failure for work in self._reading.values())
        self.settings = Settings(values, (told if told and is_whole else self.settings).version)
        self._keep()
        self.is_known.set()

    def _fault(self, key: str, settings: Settings) -> str:
        if key not in settings.values:
            return "it lacks that key; run `helm upgrade`"
        try:
            self._parsers[key](settings.values[key])
        except ValueError as error:
            return str(error)
        return ""

    def _keep(self) -> None:
        if not self.settings.values:
            return
        self.is_known.set()
        try:
            self._apply(self.settings)
            live_settings.write(self._state_dir, self.settings)
        except OSError as error:
            self._keeping.failed(error, is_lasting=True)
        else:
            self._keeping.succeeded()


def _read(item: Object) -> Settings:
    return Settings(item.get("data") or {}, int(item["metadata"]["resourceVersion"]))
