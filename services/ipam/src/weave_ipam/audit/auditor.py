"""Searches for leaked and conflicting addresses, and repairs them."""

from __future__ import annotations

import asyncio
import functools
import logging
import time
from collections.abc import Callable

from weave_ipam.audit.findings import Finding, Remedy, audit
from weave_ipam.audit.router_client import RouterClient
from weave_ipam.core.values.results import InUse
from weave_ipam.driver.owner import Owner
from weave_model.attachment import Workload
from weave_model.errors import DomainError
from weave_runtime.tasks.backoff import LONGEST_RETRY_S, Backoff
from weave_runtime.tasks.retried import Retried

# The interval between searches for leaked addresses. A leak of a few minutes does no harm. The
# first search gives the router time to find its attachments.
FIRST_AUDIT_S = 60.0
AUDIT_PERIOD_S = 300.0

log = logging.getLogger(__name__)


class Auditor:
    """Compares the allocations with the attachments that the router knows."""

    def __init__(self, owner: Owner, router: RouterClient, booted_at: int) -> None:
        """`booted_at` is the lowest generation of allocations since the machine started."""
        self._owner = owner
        self._router = router
        self._booted_at = booted_at

    async def run(self, waits: Callable[[str], None]) -> None:
        """Asks the router for the addresses in use if the state lacks them. Then releases leaked
        addresses at intervals forever. `waits` takes the reason of a delay.
        """
        owner, backoff = self._owner, Backoff()
        while owner.allocator.needs_adoption:
            try:
                attachments = await self._router.attachments()
            except DomainError as error:
                waits(f"waiting for the router to say which addresses are in use ({error})")
                await asyncio.sleep(backoff.next_s())
            else:
                # The record of a dead pod may be from a snapshot. Its address may have moved since.
                alive = [each for each in attachments if each.sandbox_exists]
                in_use = [InUse(each.key, each.addresses, each.workload) for each in alive]
                adopt, has_dead_pods = owner.allocator.adopt, len(alive) < len(attachments)
                owner.post(functools.partial(adopt, in_use, has_dead_pods=has_dead_pods))
                await owner.until_done()
        await asyncio.sleep(FIRST_AUDIT_S)
        check = Retried("look for leaked addresses")
        while True:
            with check.attempt():
                await self._free_the_dead()
            await asyncio.sleep(AUDIT_PERIOD_S)

    async def check(self, *, repair: bool) -> list[tuple[Finding, bool]]:
        """Returns all findings, and whether each was repaired. Raises DomainError."""
        return [(each, repair and await self._repair(each)) for each in await self._audit()]

    async def _free_the_dead(self) -> None:
        for finding in await self._audit():
            if finding.remedy is Remedy.RELEASE and await self._repair(finding):
                log.info(
                    "dead allocation released",
                    extra={"attachment": finding.key, "reason": finding.advice},
                )

    async def _audit(self) -> list[Finding]:
        owner = self._owner
        # In this order: a pod that is deleted in the meantime must not look like one without an
        # allocation.
        allocations = await owner.read(owner.allocator.allocations)
        attachments = await self._router.attachments()
        conflicts = [c for family in owner.status().families for c in family.conflicting]
        return audit(
            allocations,
            attachments,
            conflicts,
            booted_at=self._booted_at,
            now=time.time(),
        )

    async def _repair(self, finding: Finding) -> bool:
        owner, core = self._owner, self._owner.allocator
        match finding.remedy:
            case Remedy.RELEASE:
                await owner.call(
                    lambda id_, now: core.release(id_, finding.key, finding.generation, now),
                    timeout_s=LONGEST_RETRY_S,
                    key=finding.key,
                )
            case Remedy.CLAIM:
                await owner.call(
                    lambda id_, now: core.claim(
                        id_, finding.key, finding.workload or Workload(), finding.addresses, now
                    ),
                    timeout_s=LONGEST_RETRY_S,
                    key=finding.key,
                )
            case Remedy.NONE:
                return False
        return True
