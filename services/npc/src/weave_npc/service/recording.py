"""Starts the recorder when it is needed, and answers questions about the record."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Iterable
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING

from weave.npc.v1 import npc_pb2 as pb
from weave_kubernetes.api import ApiClient
from weave_model.prefix import Prefix
from weave_nftables.monitor import Monitor
from weave_npc.config import Config
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.service.chart_values import ChartValues
from weave_npc.table.cutter import Cutter
from weave_npc.table.writer import Writer
from weave_policy.policy import Policy
from weave_runtime.rpc.messages import write_time
from weave_runtime.tasks.cancelling import in_thread_until_cancelled

if TYPE_CHECKING:
    from weave_npc.record.recorder import Recorder

# In the state directory. Another form needs another name.
FOLDER = "record-1"


class Recording:
    """Belongs to one event loop. It loads no code of the record on a node that has none."""

    def __init__(
        self,
        config: Config,
        api: ApiClient,
        enforcement: Enforcement,
        cutter: Cutter,
        writer: Writer,
        monitor: Monitor,
        pod_ranges: Callable[[], Iterable[Prefix]],
    ) -> None:
        self._config = config
        self._enforcement = enforcement
        self._parts = enforcement, cutter, writer, monitor, api
        self._pod_ranges = pod_ranges
        self._namespaces: tuple[str, ...] = ()
        self._recorder: Recorder | None = None
        # Each answer needs memory for the whole record.
        self._answering = asyncio.Lock()

    def follow(self, values: ChartValues, tasks: asyncio.TaskGroup) -> None:
        """Takes the present values. Never blocks."""
        self._namespaces, folder = values.record, self._config.state_dir / FOLDER
        if self._recorder is None and (values.record or folder.exists()):
            from weave_npc.record.recorder import Recorder

            self._recorder = Recorder(self._config, folder, *self._parts)
            tasks.create_task(self._recorder.run())
        if self._recorder is not None:
            self._recorder.want(values.record, values.name_servers)

    async def close(self, *, remove_table: bool) -> None:
        """As `Recorder.close`."""
        if self._recorder is not None:
            await self._recorder.close(remove_table=remove_table)
        elif remove_table and (self._config.state_dir / FOLDER).exists():
            # The former process has recorded, and this one has not got that far.
            from weave_npc.record.table import RecordTable

            with suppress(OSError), closing(RecordTable()) as table:
                table.remove()

    async def read(
        self,
        last_s: float,
        namespaces: Collection[str],
        *,
        explain: bool = False,
        changed: Collection[Policy] | None = None,
    ) -> pb.Record:
        """With `changed`, only the edges that these policies judge otherwise than the present."""
        node, world = self._config.kube_node, self._enforcement.world
        ranges = map(str, (*self._pod_ranges(), *self._config.migration_from))
        record = pb.Record(node=node, namespaces=self._namespaces, pod_ranges=ranges)
        if self._recorder is None:
            record.since_unix_s = record.until_unix_s = time.time()
            record.since = record.until = write_time(record.until_unix_s)
            return record
        from weave_npc.core.record.verdicts import Judge
        from weave_npc.record.messages import fill

        async with self._answering:
            excerpt = await self._recorder.excerpt(last_s, namespaces)
            present = world.policies.values()
            if changed is None:
                judge = Judge(world, node, present) if explain else None
            else:
                judge = Judge(world, node, changed, present)
            await in_thread_until_cancelled(partial(fill, record, excerpt, judge))
        return record
