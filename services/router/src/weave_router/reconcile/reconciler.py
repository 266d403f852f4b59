"""The level-triggered loop: read the kernel, plan, compare, apply the difference in one batch.

Changed facts only wake the loop. Its work depends on facts and kernel alone. Objects of a pod's
port are changed under that port's lock, and not at all if an attach has worked on it since.

A round that only follows news about peers does not read the kernel, if the round before has left it
in the desired state. Every other reason for a round reads it: an event of the kernel, another
changed fact, a refusal, and the end of the resync interval.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from concurrent.futures import Executor
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain

from weave_model.prefix import Prefix
from weave_router.core import naming
from weave_router.core.attach import host_check
from weave_router.core.attach.attachments import Record
from weave_router.core.attach.sandbox import Difference
from weave_router.core.changes.diff import (
    Add,
    Change,
    LoadRuleset,
    Operation,
    Remove,
    UpdateSets,
    diff,
    outcome,
)
from weave_router.core.changes.drift import Baseline
from weave_router.core.changes.partition import partition
from weave_router.core.errors import KernelRefused
from weave_router.core.planner import plan, sets
from weave_router.core.planner.inputs import Inputs
from weave_router.core.planner.memo import Memo
from weave_router.core.state import Accept, KernelState, Link, Route
from weave_router.kernel.api import Failed, Kernel
from weave_router.node.node import Node
from weave_router.node.signals import Applied
from weave_router.reconcile.locks import NamedLocks
from weave_router.reconcile.refusals import Refusals, is_refused, unchangeable_tunnels
from weave_router.reconcile.threads import run_in
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

# Bursts of changes, such as new peers or split blocks, are applied together.
MIN_INTERVAL_S = 0.05
# A kernel may never let connections be ended, so the tries are not frequent.
_END_AGAIN_S = 5.0
# The scope of drift notes. Sandboxes have their own scopes.
_SCOPE = "node"


log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _Round:
    """What a round wanted and did."""

    desired: KernelState
    overlay: tuple[Prefix, ...] | None
    removals: frozenset[str]
    accepts: frozenset[Accept]


@dataclass(frozen=True, slots=True)
class _Known:
    """What the kernel holds after a round in which nothing went wrong."""

    state: KernelState
    # Those of that round, without paths and rings.
    inputs: Inputs
    # Of the locks. Attaches change the kernel themselves.
    moment: int
    # The end of the resync interval since the kernel was read.
    until: float


class Reconciler:
    """Keeps the kernel in the desired state. Belongs to one event loop."""

    def __init__(
        self,
        node: Node,
        kernel: Kernel,
        executor: Executor,
        locks: NamedLocks,
        begin_round: Callable[[], Callable[[], None]],
    ) -> None:
        """`begin_round`: see `Driver.begin_round`."""
        self._begin_round = begin_round
        # A round is running.
        self.is_busy = False
        self.rounds = 0
        self.refusals = Refusals(node.problems, node.settings.resync_interval_s)
        self._node = node
        self._kernel = kernel
        self._executor = executor
        self._locks = locks
        self._wake = asyncio.Event()
        self._lacks = ""
        self._ending = Retried("end connections that the current rules reject or masquerade")
        self.has_rules = False
        # The previous round. None: this is the first one.
        self._last: _Round | None = None
        self._waiters: list[asyncio.Future[None]] = []
        # Links for which the list of devices and a single query differed the last time.
        self._doubted: set[str] = set()
        # Ports that the last round left out. Empty if the next round has another reason, too.
        self._owed: set[str] = set()
        # Only the thread of the executor uses it.
        self._memo = Memo()
        self._known: _Known | None = None
        self._must_read = True

    def request(self) -> None:
        """Requests a round soon, which reads the kernel. Idempotent; never blocks."""
        self.doubt()
        self.follow_peers()

    def doubt(self) -> None:
        """The kernel may have changed, so the next round reads it. Requests no round."""
        self._must_read = True

    def follow_peers(self) -> None:
        """Requests a round soon, because paths or rings have changed. Idempotent; never blocks."""
        self._owed = set()
        self._wake.set()

    def desired_link(self, name: str) -> Link | None:
        """The desired properties of a device, according to the last plan."""
        links = self._last.desired.links if self._last is not None else ()
        return next((link for link in links if link.name == name), None)

    @property
    def opened_chains(self) -> list[str]:
        """The foreign chains that have a rule of ours, according to the last round."""
        accepts = self._last.accepts if self._last is not None else ()
        return sorted(f"{each.family} {each.table} {each.chain}" for each in accepts)

    async def settled(self) -> None:
        """Returns after a complete round that began after this call."""
        done = asyncio.get_running_loop().create_future()
        self._waiters.append(done)
        self.request()
        await done

    async def write_rules(self) -> bool:
        """Runs a round. Returns whether the kernel has taken the planned nftables rules."""
        await self.settled()
        return self.has_rules

    async def remove_all(self) -> list[str]:
        """Removes all objects of the router. Returns a text for each failure."""
        return await run_in(self._executor, self._kernel.reset)

    async def run(self) -> None:
        """Reconciles on request and at intervals forever."""
        while True:
            failed = await self._round()
            self.refusals.note(failed)
            await asyncio.sleep(MIN_INTERVAL_S)
            limit = self.refusals.retry_s if failed else self._node.settings.resync_interval_s
            limit = self._known.until - _now() if self._known else limit
            limit = min(limit, _END_AGAIN_S) if self._ending.failure else limit
            if not await is_set_within(self._wake, limit):
                self.doubt()
            if self._node.mesh.gather_s and not self._waiters:
                await asyncio.sleep(self._node.mesh.gather_s)

    async def _round(self) -> list[Failed]:
        end_round = self._begin_round()
        self._wake.clear()
        waiters, self._waiters = self._waiters, []
        known = None if self._must_read else self._known
        self._known, self._must_read = None, False
        lacks = self._node.lacks()
        before, self._lacks = self._lacks, lacks or self._node.too_narrow()
        if self._lacks and self._lacks != before:
            log.info("not ready: %s", self._lacks)
        self.is_busy = True
        try:
            failed = await self._reconcile(known) if not lacks else []
        except Exception as error:
            for waiter in waiters:
                if not waiter.done():
                    waiter.set_exception(error)
            raise
        finally:
            self.is_busy = False
        end_round()
        self.has_rules = not lacks and not any(_changes_judgement(f.operation) for f in failed)
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)
        return failed

    async def _reconcile(self, known: _Known | None) -> list[Failed]:
        inputs, is_whole = self._inputs(), not self._node.awaits()
        moment, owed, self._owed = self._locks.now, self._owed, set()
        rest = replace(inputs, paths=None, rings=None, cut_off=frozenset())
        if known and ((known.inputs, known.moment) != (rest, moment) or _now() >= known.until):
            known = None
        compare = partial(self._compare, inputs, known.state if known else None)
        found, desired, operations = await run_in(self._executor, compare)
        shared, by_port = partition(operations, self._node.attachments.link_of)
        is_shared = not by_port
        by_port = self._settled_ports(by_port, moment, owed)
        drifted = self._drifted(shared, by_port, inputs, found)
        if not self._node.settings.repairs_drift:
            seen = set(map(id, drifted))
            shared = [operation for operation in shared if id(operation) not in seen]
            by_port = {link: [o for o in ops if id(o) not in seen] for link, ops in by_port.items()}
        failed = await run_in(self._executor, lambda: self._kernel.apply(shared))
        if tunnels := unchangeable_tunnels(failed):
            observed = [] if self._node.settings.repairs_drift else drifted
            failed = await self._create_again(tunnels, inputs, desired, observed)
        self._node.signals.applied.emit(Applied(inputs, desired, shared, failed))
        links = {link.name for link in found.links}
        for link, of_port in by_port.items():
            result = await self._apply_to_port(link, of_port, moment, is_there=link in links)
            if result is None:
                # An attach came first, so the current state is unknown.
                postponed = set(map(id, of_port))
                drifted = [each for each in drifted if id(each) not in postponed]
            failed += result or ()
        if is_shared and not (failed or drifted) and (state := outcome(desired, found, shared)):
            until = known.until if known else _now() + self._node.settings.resync_interval_s
            self._known = _Known(state, rest, moment, until)
        removals = frozenset[str]()
        if known is None:
            await self._arrange_gateway(inputs)
            removals = frozenset(str(o) for o in chain(shared, *by_port.values()) if _removes(o))
            self._look_again(found, removals)
            tried = [*shared, *chain(*by_port.values())]
            self._node.signals.resynced.emit(Applied(inputs, desired, tried, failed))
        elif self._known is None:
            # The kernel may hold something else.
            self.request()
        # This reads all tracked connections, so the ports of pods do not wait for it.
        if self._ending.failure or any(map(_changes_judgement, shared)):
            await run_in(self._executor, lambda: self._end_outdated(inputs, desired))
        done = (o for o in shared if isinstance(o, Add) and not is_refused(o, failed))
        added = {o.what for o in done if isinstance(o.what, Accept)}
        for rule in added:
            log.info("added an %s, before its catch-all refusal", rule)
        accepts = (found.accepts & desired.accepts) | added
        self._last = _Round(desired, inputs.overlay, removals, accepts)
        self._note_drift(drifted, failed)
        if not self._node.data_path.stands and is_whole and not self.refusals.hold_back(failed):
            self._node.data_path.complete()
            self._node.signals.standing.emit()
        self._locks.forget_epochs(moment)
        self.rounds += 1
        return failed

    def _inputs(self) -> Inputs:
        inputs = self._node.inputs()
        return replace(inputs, shares=tuple(each.plan(inputs) for each in self._node.features))

    async def _arrange_gateway(self, inputs: Inputs) -> None:
        links = {port.link for port in inputs.ports}.difference(naming.PROBE_LINKS)
        if not self._node.idle and (self._last is None or self._node.settings.repairs_drift):
            await run_in(self._executor, lambda: self._kernel.arrange_gateway(links))

    async def _create_again(
        self, links: set[Link], inputs: Inputs, desired: KernelState, observed: list[Operation]
    ) -> list[Failed]:
        """Replaces devices with all that is on them. Drift that is only `observed` stays.

        There is no new plan: one without the ring takes its routes from the kernel.
        """
        for link in links:
            log.warning("the kernel cannot change %s, so it is created again", link)

        def remove() -> list[Operation]:
            # If a device stays, its change is refused again below.
            self._kernel.apply([Remove(link) for link in links])
            return diff(desired, self._kernel.found(plan.sysctls(inputs)))

        shared, _ = partition(await run_in(self._executor, remove), self._node.attachments.link_of)
        wanted = [operation for operation in shared if operation not in observed]
        return await run_in(self._executor, lambda: self._kernel.apply(wanted))

    async def host_differences(self, record: Record) -> list[Difference]:
        """Changes that other programs made to an attachment outside its sandbox. Changes nothing.

        Objects shared by all attachments are included. Differences that only follow from facts
        changed since the last round are not.
        """
        if self._node.lacks() or self._last is None:
            return []
        inputs, baseline = self._inputs(), Baseline(self._last.desired)
        found, _, operations = await run_in(self._executor, lambda: self._compare(inputs))
        if all(link.name != record.link for link in found.links):
            return [host_check.missing_link(record.link)]
        shared, by_port = partition(operations, self._node.attachments.link_of)
        drifted = [operation for operation in shared if baseline.is_drift(operation)]
        return host_check.differences([*by_port.get(record.link, ()), *drifted])

    def _compare(
        self, inputs: Inputs, held: KernelState | None = None
    ) -> tuple[KernelState, KernelState, list[Operation]]:
        """The found state, the desired state, and the operations that lead from one to the other.
        `held`: the state of the kernel, if it is known."""
        found = held or self._kernel.found(plan.sysctls(inputs))
        desired = plan.plan(inputs, found, self._memo)
        return found, desired, diff(desired, found)

    def _end_outdated(self, inputs: Inputs, desired: KernelState) -> None:
        """Ends connections that the current rules would not allow or would masquerade. The rules
        see only the first packet of a connection, and at that time they were different."""
        peers, masquerade = sets.peers(desired.sets), sets.masquerade(inputs, self._memo)
        try:
            forbidden = self._kernel.tracking.remove_forbidden(inputs.options.universes, peers)
            bare = self._kernel.tracking.remove_unmasqueraded(masquerade)
        except KernelRefused as error:
            self._ending.failed(error, is_lasting=True)
            return
        self._ending.succeeded()
        if forbidden:
            log.info(
                "ended connections that the current rules reject", extra={"connections": forbidden}
            )
        if bare:
            log.info("ended connections that were not masqueraded", extra={"connections": bare})

    def _settled_ports(
        self, by_port: dict[str, list[Operation]], moment: int, owed: set[str]
    ) -> dict[str, list[Operation]]:
        """The ports on which no attach has worked since. The found state of
        the others is outdated."""
        settled = {
            link: operations
            for link, operations in by_port.items()
            if not self._locks.has_changed(self._lock_name(link), moment)
        }
        # A retry repeats only for ports that were skipped before. Otherwise ADDs keep it going.
        left = (owed or by_port.keys()) & (by_port.keys() - settled.keys())
        if left and not self._wake.is_set():
            self.request()
            self._owed = left
        return settled

    def _drifted(
        self,
        shared: list[Operation],
        by_port: dict[str, list[Operation]],
        inputs: Inputs,
        found: KernelState,
    ) -> list[Operation]:
        if self._last is None:
            return []
        baseline = Baseline(self._last.desired)
        drifted = [operation for operation in shared if baseline.is_drift(operation)]
        if inputs.overlay == self._last.overlay:
            # Attaches write their kernel objects themselves, so the other differences of a
            # port are drift. But a sandbox may end before its DEL, and the kernel keeps
            # the bindings of its link.
            links = {link.name for link in found.links}
            drifted += [o for link, ops in by_port.items() if link in links for o in ops]
        return drifted

    async def _apply_to_port(
        self, link: str, operations: list[Operation], moment: int, *, is_there: bool
    ) -> list[Failed] | None:
        """None: nothing was applied, and another round was requested."""
        if not operations:
            return []
        name = self._lock_name(link)
        if self._locks.has_changed(name, moment):
            self.request()
            return None
        async with self._locks.holding(name):
            # If devices change while the kernel lists them, one may be missing.
            # Its pod would be cut off.
            has_link = await run_in(self._executor, lambda: self._kernel.has_link(link))
            if has_link is not is_there and link not in self._doubted:
                self._doubted.add(link)
                self.request()
                return None
            self._doubted.discard(link)
            # After a flush each port lacks its bindings, and libnftables would take seconds.
            is_of_sets = all(isinstance(each, UpdateSets) for each in operations)
            apply = self._kernel.apply_to_pod if is_of_sets else self._kernel.apply
            return await run_in(self._executor, lambda: apply(operations))

    def _look_again(self, found: KernelState, removals: frozenset[str]) -> None:
        """Requests another round if this one could not compare everything, or removed something.

        The kernel reports only changes of other programs, so a wrong removal would stay unnoticed.
        A repeated removal causes no further round. Otherwise the rounds would never end.
        """
        before = self._last.removals if self._last is not None else frozenset()
        if found.in_flux or removals - before:
            self.request()

    def _lock_name(self, link: str) -> str:
        record = self._node.attachments.of_link(link)
        return naming.pod_link(record.key) if record is not None else link

    def _note_drift(self, drifted: Iterable[Operation], failed: Iterable[Failed]) -> None:
        refused = list(failed)
        repairs = self._node.settings.repairs_drift
        self._node.data_path.drift.note(
            _SCOPE, {str(o): repairs and not is_refused(o, refused) for o in drifted}
        )


def _now() -> float:
    return asyncio.get_running_loop().time()


def _removes(operation: Operation) -> bool:
    if isinstance(operation, UpdateSets):
        return bool(operation.removed)
    return isinstance(operation, Remove)


def _changes_judgement(operation: Operation) -> bool:
    match operation:
        case UpdateSets():
            return sets.changes_judgement(operation)
        case Change(Route(link=before), Route(link=after)):
            # Packets into a tunnel are masqueraded. Packets on a direct path are not.
            return _is_tunnel(after) and not _is_tunnel(before)
        case _:
            return isinstance(operation, LoadRuleset)


def _is_tunnel(link: str) -> bool:
    return link in naming.VXLAN.values() or naming.wireguard_round(link) is not None
