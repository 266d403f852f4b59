"""Notices the first pod of this node that a policy protects.

Only then does the node get the detours of `core.planner.detours`, because their routing rule slows
each packet. They stay until the process ends, so that no later pod starts without them.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from weave_netlink.policy_table import FALLBACK_FILE
from weave_router.node.node import Node

# The second pause is for a node that would get no detours at present.
_POLL_S, _IDLE_S = 0.1, 2.0


class FirstPolicy:
    """Looks for the file that npc keeps while it protects a pod. It is in memory."""

    def __init__(self, run_dir: Path, node: Node) -> None:
        self._path, self._node = run_dir / FALLBACK_FILE, node
        # The first round must not remove the detours of the former process.
        node.has_policies = os.access(self._path, os.F_OK)

    async def run(self) -> None:
        """Runs until it is cancelled."""
        node = self._node
        while not node.has_policies:
            skips_vxlan = node.settings.direct or node.paths.own.is_sleeve
            await asyncio.sleep(_POLL_S if skips_vxlan else _IDLE_S)
            if os.access(self._path, os.F_OK):
                node.has_policies = True
                node.on_change()
        await asyncio.Event().wait()
