"""Begins and ends the migration of this node."""

from __future__ import annotations

import logging
from concurrent.futures import Executor

from weave_model.errors import Conflict, NotReady
from weave_model.prefix import overlap
from weave_router.config import Config
from weave_router.core.errors import RangeOverlap
from weave_router.features.migration import ranges
from weave_router.node.node import Node
from weave_router.reconcile.threads import run_in

log = logging.getLogger(__name__)


class Migration:
    """Keeps the node's old ranges. Belongs to one event loop."""

    def __init__(self, config: Config, node: Node, executor: Executor) -> None:
        self._config = config
        self._node = node
        self._executor = executor

    def start(self) -> None:
        """Takes the ranges of the option, or else the stored ones. Raises RangeOverlap."""
        stored = ranges.load(self._config.state_dir)
        old = self._config.migration_from or stored
        for each in old:
            if overlap([each], self._config.ipalloc_range):
                raise RangeOverlap(
                    f"the old network's range {each} overlaps the range of pods: "
                    "a migration needs another IPALLOC_RANGE"
                )
        self._node.host.learn_old_ranges(old)
        if old != stored:
            try:
                ranges.store(self._config.state_dir, old)
            except OSError as error:
                log.warning("the ranges of the old network are not stored: %s", error)

    async def finish(self, *, only_k3s_policies: bool = False) -> tuple[list[str], list[str]]:
        """Returns what was removed, and what is left. Raises Conflict and NotReady."""
        # It is needed once, and its modules need memory.
        from weave_router.features.migration.removal import remove

        if only_k3s_policies:
            return await self._remove_k3s_policies()
        if self._config.migration_from:
            raise Conflict("the option migration-from is still set: unset it first")
        if not (old := self._node.host.old_ranges):
            return [], []
        if self._node.mesh.peers is None:
            raise NotReady("waiting for the peers from gossip")
        peers = {address for peer in self._node.others for address in peer.underlay}
        try:
            removed, left = await run_in(self._executor, lambda: remove(old, peers))
            if removed:
                log.info("removed from the old network: %s", ", ".join(removed))
            if not left:
                ranges.store(self._config.state_dir, ())
                self._node.host.learn_old_ranges(())
                self._node.on_change()
        except OSError as error:
            raise NotReady(f"cannot remove the old network: {error}") from error
        return removed, left

    async def _remove_k3s_policies(self) -> tuple[list[str], list[str]]:
        from weave_router.features.migration.removal import remove_k3s_policies

        if not self._node.host.old_ranges:
            return [], []
        try:
            return await run_in(self._executor, remove_k3s_policies)
        except OSError as error:
            raise NotReady(f"cannot remove the policy rules of k3s: {error}") from error
