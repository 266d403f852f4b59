"""Begins and ends the migration of this node."""

from __future__ import annotations

import logging

from google.protobuf.message import Message

from weave.router.v1 import router_pb2 as pb
from weave_model.errors import Conflict, NotReady
from weave_model.prefix import overlap
from weave_router.core.errors import RangeOverlap
from weave_router.core.planner.inputs import Inputs, Share
from weave_router.core.state import KernelState
from weave_router.features.migration import ranges
from weave_router.features.migration.core import rules
from weave_router.node.feature import Feature
from weave_router.node.problems import FeatureKind, Problem
from weave_router.reconcile.threads import run_in
from weave_router.router import Router

PROBLEM = FeatureKind("migration")
REMEDIES = {PROBLEM: "Run `kubectl weave migration status`, which names the next step"}

log = logging.getLogger(__name__)


class Migration(Feature):
    """Keeps the node's old ranges. Belongs to one event loop."""

    remedies = REMEDIES

    def __init__(self, router: Router) -> None:
        self._config = router.config
        self._node = router.node
        self._executor = router.threads.reconcile
        self._reconciler = router.reconciler
        router.node.signals.facts_changed.connect(self._check_old_routes)

    async def start(self, found: KernelState) -> None:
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

    def plan(self, inputs: Inputs) -> Share:
        """See `Feature`."""
        return Share(rules.addition)

    async def answer(self, request: Message, response: Message) -> None:
        """See `Feature`."""
        match request, response:
            case _, pb.GetStatusResponse() as status:
                status.migration_from.extend(map(str, self._node.host.old_ranges))
            case pb.FinishMigrationRequest() as asked, pb.FinishMigrationResponse() as result:
                result.removed[:], result.left[:] = await self.finish(
                    only_k3s_policies=asked.only_k3s_policies
                )
                await self._reconciler.settled()
            case _:
                pass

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

    def _check_old_routes(self) -> None:
        node, host = self._node, self._node.host
        bare = () if node.may_be_direct else host.old_devices.intersection(host.underlay.devices)
        node.problems.tell("old network", map(_describe_bare, sorted(bare)))


def _describe_bare(uplink: str) -> Problem:
    text = (
        f"the old network has routes without a tunnel on {uplink}, where packets of new pods are "
        "refused as forged; turn the option `direct` on"
    )
    return Problem(PROBLEM, text, stops_pods=True)
