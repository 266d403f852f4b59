"""Feeds the planner of egress, and does what follows from a round of the reconciler."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from weave_model.egress import bare
from weave_model.errors import Aborted, NotReady
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.attach.attachments import Record
from weave_router.core.changes.diff import LoadRuleset, Operation, UpdateSets
from weave_router.core.errors import KernelRefused
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner import sets
from weave_router.core.planner.inputs import Inputs, Share
from weave_router.core.planner.peer_path import Cause, PathKind, PathState, PeerPath, Transport
from weave_router.core.state import EGRESS_SETS, KernelState
from weave_router.core.underlay import DeviceAddress, SourceRule
from weave_router.features.egress.core.gateways import Contact, Way
from weave_router.features.egress.core.plan import Decision, Facts, Judge, Planner
from weave_router.features.egress.exchange import Exchange
from weave_router.features.egress.report import Report
from weave_router.kernel.event_source import Concern
from weave_router.node.signals import Applied
from weave_router.reconcile.threads import run_in
from weave_router.router import Router
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

# A silent tunnel changes no plan of the paths, so it is looked for at this interval.
_LOOK_S = 0.25
# How long an ADD waits for a gateway: at least, and during a restart of its agent. After that, the
# gateway drops the packets until it knows the pod. cni-shim waits 45 seconds for the router.
RECEIPT_S, RESTART_S = 3.0, 40.0
# Each sweep reads the whole conntrack table.
_SWEEP_PAUSE_S = 1.0
_UNPROBED = Verdict()

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _Proposal(Share):
    """A share with what it came from. It returns with `applied` when the kernel has it."""

    origin: tuple[Decision, Facts] = field(kw_only=True, compare=False)


class EgressKeeper:
    """Belongs to one event loop. Without entries it only ends what an earlier option has left."""

    def __init__(self, router: Router, found: KernelState) -> None:
        self._node = node = router.node
        self.report = Report(node)
        self._kernel = router.kernel
        self._executor = router.threads.reconcile
        self._reconciler = router.reconciler
        # False: neither entries nor their connections are left.
        self._has_share = False
        self._planner = Planner(node.settings.egress, found)
        self._wake = asyncio.Event()
        self._exchange = Exchange(node, self._wake.set)
        self._devices: Sequence[DeviceAddress] = ()
        self._source_rules: Sequence[SourceRule] = ()
        self._has_new_devices = False
        self._has_entries = asyncio.Event()
        self._ways: dict[PeerName, Way] = {}
        # What the kernel has, and the addresses of peers in its sets.
        self._applied: Decision | None = None
        self._peers: frozenset[Prefix] = frozenset()
        # Pods whose connections may be outdated.
        self._unswept = set(sets.addresses(EGRESS_SETS, found.sets))
        self._may_sweep = asyncio.Event()
        self._sweeping = Retried("end connections with a former source address")
        self._has_decided = asyncio.Event()
        # The addresses that the sets may have. The next pod with one of them waits for a round.
        self._in_kernel = set(self._unswept)

    async def start(self) -> None:
        """Joins the rounds of the reconciler. Must come before the first one."""
        await self._read_host()
        self._node.signals.applied.connect(self._on_applied)
        self._node.signals.detached.connect(self._on_detached)
        self._node.signals.kernel_changed.connect(self._on_kernel_change)
        self._join()

    def follow(self) -> None:
        """The node's settings have other entries. The next round applies them. Never blocks."""
        self._planner.follow(self._node.settings.egress)
        self._join()

    def plan(self, inputs: Inputs) -> Share:
        """The share of egress in a round."""
        if not self._has_share:
            return Share()
        facts = self._facts()
        decision = self._planner.plan(inputs, facts)
        self._in_kernel |= {*decision.pods, *decision.guests}
        share, origin = decision.share, (decision, facts)
        return _Proposal(
            share.firewall, share.sets, share.routes, share.rules, share.sysctls, origin=origin
        )

    def selects(self, record: Record) -> bool:
        """Whether the rules must know this attachment before its port opens."""
        is_inherited = not self._in_kernel.isdisjoint(record.attachment.addresses)
        return is_inherited or bool(self._planner.selectors_of(record.attachment.workload))

    async def admit(self, record: Record, is_wanted: Callable[[], bool]) -> None:
        """Returns when the first packet of a selected pod would leave with its egress address, or
        would be dropped. Raises Aborted, KernelRefused, NotReady."""
        addresses = record.attachment.addresses
        self._planner.forget(addresses)
        entries = None
        while entries != self._node.settings.egress:
            entries = self._node.settings.egress
            await self._reconciler.settled()
        selectors = self._planner.selectors_of(record.attachment.workload)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RECEIPT_S):
                while self._applied and selectors & self._applied.searching:
                    self._has_decided.clear()
                    await self._has_decided.wait()
        decision = self._applied
        if decision is None or any(
            decision.pods.get(a, frozenset()) != selectors for a in addresses
        ):
            raise KernelRefused(f"cannot give {record.key} its egress address: see `weave status`")
        peers = await self._late_helpers(record, decision, selectors, is_wanted)
        if not peers:
            return
        names = self._titles(peers)
        for address in addresses:
            if self._exchange.may_be_mistaken(address, peers):
                raise NotReady(
                    f"the egress gateway {names} does not answer, and may take {bare(address)} "
                    "for a former pod with another egress address"
                )
        log.warning("the egress gateway %s has not confirmed %s", names, record.key)

    async def run(self, gossip: GossipAsyncStub) -> None:
        """Follows the facts forever."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._keep_sweeping())
            await self._has_entries.wait()
            tasks.create_task(self._exchange.run(gossip))
            tasks.create_task(self._follow())

    async def _late_helpers(
        self,
        record: Record,
        decision: Decision,
        selectors: frozenset[str],
        is_wanted: Callable[[], bool],
    ) -> set[PeerName]:
        """Waits until the gateways and relays know the pod. Returns those that still do not.

        A peer that has been silent for longer than a restart takes does not delay each further pod.
        """
        exchange, began, is_logged = self._exchange, time.monotonic(), False
        serial = exchange.serial
        while True:
            # A failover changes them.
            decision = self._applied or decision
            late = await exchange.unconfirmed(self._helpers(decision, selectors), serial, _LOOK_S)
            if not late:
                return set()
            if not is_wanted():
                raise Aborted(f"the caller that asked for {record.key} was cancelled")
            if self._node.idle:
                raise Aborted(f"the router was reset while {record.key} waited for its gateway")
            if (waited_s := time.monotonic() - began) < RECEIPT_S:
                continue
            if max(waited_s, *late.values()) >= RESTART_S:
                return set(late)
            if not is_logged:
                log.info("%s waits for the egress gateway %s", record.key, self._titles(late))
                is_logged = True
            exchange.ask_again(RECEIPT_S)

    def _titles(self, peers: Iterable[PeerName]) -> str:
        return ", ".join(sorted(map(self._node.mesh.title, peers)))

    def _join(self) -> None:
        self._has_share = True
        (self._has_entries.set if self._node.settings.egress else self._has_entries.clear)()

    async def _read_host(self) -> None:
        self._devices = await run_in(self._executor, self._kernel.device_addresses)
        self._source_rules = await run_in(self._executor, self._kernel.source_rules)

    def _on_kernel_change(self, concern: Concern) -> None:
        self._has_new_devices |= Concern.UPLINKS in concern

    def _on_detached(self, record: Record) -> None:
        self._planner.forget(record.attachment.addresses)
        if self.selects(record):
            self._reconciler.request()

    def _on_applied(self, done: Applied) -> None:
        proposal = next((each for each in done.inputs.shares if isinstance(each, _Proposal)), None)
        if proposal is None:
            return
        if any(_concerns_rules(each.operation) for each in done.failed):
            self._applied = None
            return
        decision, facts = proposal.origin
        self._peers = sets.peers(done.desired.sets)
        self._in_kernel = {*decision.pods, *decision.guests}
        is_reloaded = any(isinstance(each, LoadRuleset) for each in done.operations)
        self._note(decision, replace(done.inputs, shares=()), facts, is_reloaded=is_reloaded)

    def _note(
        self, decision: Decision, inputs: Inputs, facts: Facts, *, is_reloaded: bool = False
    ) -> None:
        """The kernel has this decision."""
        before, self._applied = self._applied or Decision(), decision
        now = {**decision.guests, **decision.pods}
        self._unswept |= {a for a, names in before.guests.items() if now.get(a) != names}
        self._unswept |= {a for a in before.pods if a not in now and a in facts.pods}
        if is_reloaded or _own_exits(before, inputs) != _own_exits(decision, inputs):
            self._unswept |= now.keys()
        self._exchange.tell(decision)
        self._exchange.forget_confirmed(self._helpers(decision, None))
        if self._node.mesh.watch(peer for peers in decision.holders.values() for peer in peers):
            self._node.on_change()
        self.report.update(decision, Judge(decision, inputs, facts, self._peers), facts.ways)
        self._may_sweep.set()
        self._has_decided.set()

    def _helpers(self, decision: Decision, selectors: frozenset[str] | None) -> set[PeerName]:
        """The other nodes that packets of these selectors pass. None: of all."""
        entries = decision.entries
        return {
            peer
            for (number, _), gateway in decision.gateways.items()
            if gateway and (selectors is None or entries[number].selector in selectors)
            for peer in (gateway.peer, gateway.via)
            if peer and peer != self._node.own.name
        }

    def _facts(self) -> Facts:
        node = self._node
        pods = {a: r.attachment.workload for r in node.attachments for a in r.attachment.addresses}
        ways = {peer: self._way(peer, path) for peer, path in node.peer_paths().items()}
        return Facts(pods, self._devices, self._exchange.documents, ways, self._source_rules)

    def _way(self, peer: PeerName, path: PeerPath) -> Way:
        state, verdict = path.health.state, self._node.paths.verdicts.get(peer, _UNPROBED)
        if path.kind is PathKind.DIRECT and state is not PathState.UNKNOWN:
            # The health is that of the path without a tunnel.
            state = PathState.FAILED if verdict.state is State.DOWN else state
        if path.transport is Transport.BLOCKED and state is not PathState.PENDING:
            return Way(Contact.DOWN)
        if state is PathState.FAILED:
            is_back = verdict.state is State.DOWN and not verdict.is_silent
            has_other_fault = path.health.cause not in (None, Cause.NO_ANSWER)
            return Way(Contact.RETURNING if is_back and not has_other_fault else Contact.DOWN)
        contact = Contact.UNKNOWN if state is PathState.PENDING else Contact.UP
        return Way(contact, path.route.via, peer not in self._node.mesh.present)

    async def _follow(self) -> None:
        node, resync_at = self._node, 0.0
        check = node.problems.self_check("follow the egress addresses")
        while True:
            await is_set_within(self._wake, _LOOK_S)
            await self._has_entries.wait()
            has_news = self._wake.is_set()
            self._wake.clear()
            with check.attempt():
                if self._has_new_devices or check.failure or time.monotonic() > resync_at:
                    resync_at = time.monotonic() + node.settings.resync_interval_s
                    self._has_new_devices, has_news = False, True
                    await self._read_host()
                paths = node.peer_paths()
                ways = {p: self._way(p, paths[p]) for p in node.mesh.watched if p in paths}
                if (has_news or ways != self._ways) and not node.lacks():
                    self._ways = ways
                    self._decide()
            await asyncio.sleep(node.mesh.gather_s)

    def _decide(self) -> None:
        """Most documents change nothing in the kernel of this node, and need no round."""
        inputs, facts = self._node.inputs(), self._facts()
        decision = self._planner.plan(inputs, facts)
        if self._applied and not self._reconciler.is_busy and decision.share == self._applied.share:
            self._note(decision, inputs, facts)
        else:
            self._reconciler.request()

    async def _keep_sweeping(self) -> None:
        while True:
            await self._sweep()
            is_unused = self._applied and not (self._applied.entries or self._node.settings.egress)
            if is_unused and not self._unswept and self._has_share:
                # Until now the rules dropped packets of connections without a masquerade.
                self._has_share = False
                self._reconciler.request()
            await asyncio.sleep(_SWEEP_PAUSE_S)

    async def _sweep(self) -> None:
        """Waits for a decision, and ends the connections whose packets it drops."""
        await is_set_within(self._may_sweep, self._sweeping.retry_s)
        self._may_sweep.clear()
        addresses, self._unswept, judge = self._unswept, set(), self.report.judge
        if not addresses or judge is None:
            return
        try:
            remove = self._kernel.tracking.remove_if
            ended = await asyncio.to_thread(remove, addresses, judge.is_outdated)
        except KernelRefused as error:
            self._sweeping.failed(error)
            self._unswept |= addresses
            return
        self._sweeping.succeeded()
        if ended:
            log.info("ended connections with a former source address", extra={"connections": ended})


def _concerns_rules(operation: Operation) -> bool:
    if isinstance(operation, UpdateSets):
        names = (*operation.added, *operation.removed)
        return any(name.startswith(EGRESS_SETS) for name in names)
    return isinstance(operation, LoadRuleset)


def _own_exits(decision: Decision, inputs: Inputs) -> set[object]:
    own = inputs.options.name
    return {key for key, gateway in decision.gateways.items() if gateway and gateway.peer == own}
