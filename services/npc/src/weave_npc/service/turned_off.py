"""Removes what npc has left on a node (`--turned-off`).

The table of npc stays in force without npc. If it stayed after network policies are turned off, new
pods would get the old policies of their addresses.
"""

from __future__ import annotations

import asyncio
import logging
import os
import shutil
from contextlib import closing

from weave_kubernetes.api import ApiClient
from weave_model.errors import DomainError
from weave_npc.config import Config
from weave_npc.kernel.table import PolicyTable
from weave_npc.pods.publisher_annotation import annotate
from weave_npc.table.fallback_file import FallbackFile
from weave_runtime.lifecycle.process import Supervisor

# The agent starts only afterwards.
_API_S = 3.0

log = logging.getLogger(__name__)


async def clean(config: Config, _supervisor: Supervisor) -> None:
    """Removes the table and the state. A failure is only logged, because the network of the node
    must start."""
    from weave_npc.record.table import RecordTable

    is_settled = await _remove_annotation(config)
    try:
        FallbackFile(config.run_dir).remove()
        table = PolicyTable()
        try:
            table.remove()
        finally:
            table.close()
        with closing(RecordTable()) as record:
            record.remove()
        if config.store_url:
            from weave_runtime.store.redis import entries_of

            async with entries_of(config.store_url, f"npc:{config.kube_node}") as entries:
                await entries.erase()
        for path in config.state_dir.glob("*"):
            (shutil.rmtree if path.is_dir() else os.unlink)(path)
        if not is_settled:
            # Any file makes the next start try again.
            (config.state_dir / "annotation-left").touch()
    except (OSError, DomainError) as error:
        log.warning("old network policies may still be in force: %s", error)
    else:
        log.info("network policies are turned off")


async def _remove_annotation(config: Config) -> bool:
    """The last document of this node stays in the mesh. It must not count when policies are turned
    on again. Returns False if a later try may succeed."""
    api = None
    try:
        if any(config.state_dir.glob("*")):
            api = ApiClient.in_cluster(os.environ)
            async with asyncio.timeout(_API_S):
                await annotate(api, config.kube_node, None)
    except (OSError, DomainError) as error:
        log.warning("the Node may keep the annotation of npc: %s", str(error) or "no answer")
        return api is None
    return True
