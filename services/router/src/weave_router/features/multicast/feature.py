"""Keeps the kernel's copies and this node's document equal to the groups of the pods.

A node takes its extra address, device and tables only when a pod of any node has used multicast.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property, partial
from typing import TYPE_CHECKING

from google.protobuf.message import Message

from weave.ipam.v1 import ipam_pb2
from weave.router.v1 import router_pb2 as pb
from weave_model.attachment import NODE_CONTAINER_ID, AttachmentKey
from weave_model.errors import DomainError
from weave_model.groups import BROADCASTS
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_nftables.keeper import Keeper
from weave_router.core.attach.attachments import Phase, Record
from weave_router.core.mtu import MIN_IPV4_MTU
from weave_router.core.planner.inputs import Inputs, Share
from weave_router.core.state import KernelState
from weave_router.features.limits.report import LimitReport
from weave_router.features.multicast import codec, copier, members
from weave_router.features.multicast.core import groups, rules
from weave_router.kernel.firewall.nftables import Nftables
from weave_router.kernel.firewall.objects import Rule
from weave_router.node.codec import write_own_item
from weave_router.node.documents import follow_documents
from weave_router.node.feature import Feature
from weave_router.node.inputs import OVERLAY_KEY
from weave_router.node.problems import FeatureKind, Problem
from weave_router.reconcile.threads import run_in
from weave_router.router import Router
from weave_runtime.rpc import replication
from weave_runtime.rpc.messages import read_all, read_interface, write_address, write_key
from weave_runtime.rpc.status import domain_errors
from weave_runtime.tasks.retried import Retried

if TYPE_CHECKING:
    from prometheus_client import Metric

    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub

PROBLEM = FeatureKind("multicast")
REMEDIES = {PROBLEM: "Run `weave status multicast`, and remove the cause in the message"}
KEY = AttachmentKey("weave", NODE_CONTAINER_ID, rules.DEVICE)
# Between two rounds: at least this, and so many times the CPU time of the last one.
_PAUSE_S, _PAUSE_FACTOR = 0.1, 4
_RETRY_S = 2.0
_CALL_TIMEOUT_S = 5.0
# A sandbox is also unreadable between its end and its DEL.
_FAILURES_TO_WARN = 10
_LIMITS = {
    rules.JOINS: "joins or leaves multicast groups too often, so its joins take longer: raise "
    "WEAVE_JOIN_LIMIT",
    rules.BROADCASTS: "sends too many broadcasts, so some are dropped: raise WEAVE_BROADCAST_LIMIT",
}
_TOO_MANY_GROUPS = (
    "has joined too many multicast groups, and gets nothing from some: raise WEAVE_GROUP_LIMIT"
)
_TOO_MANY_MEMBERS = (
    "gets nothing from some multicast groups, because the pods of this node have joined too many: "
    "use fewer groups, or raise WEAVE_MEMBERSHIP_LIMIT"
)
_NODE_IS_FULL = (
    "multicast has more members than a node serves: use fewer groups, or raise "
    "WEAVE_MEMBERSHIP_LIMIT or WEAVE_REMOTE_MEMBERSHIP_LIMIT"
)

log = logging.getLogger(__name__)


class Multicast(Feature):
    """Does nothing before `start`. Belongs to one event loop."""

    remedies = REMEDIES

    def __init__(self, router: Router, report: LimitReport) -> None:
        self._node = node = router.node
        self._kernel = router.kernel
        self._report = report
        self._config = router.config
        # Its own thread, so that no attach and no route waits for it.
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="multicast")
        self._opened = contextlib.ExitStack()
        self._woken = asyncio.Event()
        self._is_started = False
        self._is_used = False
        self._off = "turned off by WEAVE_MULTICAST"
        # The extra addresses of this node.
        self.addresses: tuple[Prefix, ...] = ()
        self._members: dict[str, groups.Member] = {}
        # Links whose groups may have changed.
        self._unread: set[str] = set()
        self._mtu = 0
        self._failures: dict[str, int] = {}
        self._reading = Retried("read the multicast groups of a pod")
        self._documents: dict[PeerName, groups.Document] | None = None
        self._applied: groups.Plan | None = None
        # False: the kernel may differ from `_applied`, so the next write replaces everything.
        self._is_intact = False
        # The rules as they were written.
        self._written: list[Rule] = []
        self._writing = asyncio.Lock()
        self._own_ports = frozenset[int]()
        self._keeper = Keeper(
            router.monitor,
            groups.TABLES.values(),
            self._restore,
            own_ports=lambda: self._own_ports,
            interval_s=lambda: node.settings.resync_interval_s,
        )
        node.signals.facts_changed.connect(self.refresh)
        node.signals.attached.connect(self._on_attached)

    @cached_property
    def _nft(self) -> Nftables:
        return self._opened.enter_context(contextlib.closing(Nftables()))

    async def start(self, found: KernelState) -> None:
        """Finds out whether the kernel can copy packets."""
        self._is_started = True
        node, loop = self._node, asyncio.get_running_loop()
        try:
            self.addresses = copier.own_addresses()
            # Also if multicast is off: later the pods may have all low descriptors.
            nft = self._nft
            if not self._config.multicast:
                return
            copier.try_out(nft, node.families if self._kernel.has_ipv6() else [Family.IPV4])
            # The socket of libnftables gets its port with the first command.
            self._own_ports = self._kernel.nftables_ports()
            reports = self._opened.enter_context(members.Reports())
            reports.listen()
        except copier.REFUSALS as error:
            self._off = f"it needs `dup` of nftables and NFLOG group {rules.LOG_GROUP}: {error}"
            log.warning("multicast is off", extra={"reason": self._off})
            return
        loop.add_reader(reports.fileno(), self._on_reports, reports)
        self._opened.callback(loop.remove_reader, reports.fileno())
        self._off, self._is_used = "", bool(self.addresses)
        self._doubt_all()

    def close(self) -> None:
        """Ends the work in progress. Everything in the kernel stays."""
        self._thread.shutdown()
        self._opened.close()

    def refresh(self) -> None:
        """Pods, ring or peers have changed."""
        if self._is_used or self._unread:
            self._woken.set()

    def plan(self, inputs: Inputs) -> Share:
        """See `Feature`."""
        return Share() if self._off else Share(rules.addition)

    async def answer(self, request: Message, response: Message) -> None:
        """See `Feature`."""
        match request, response:
            case _, pb.ListGroupsResponse() as listed:
                listed.CopyFrom(self.status())
            case pb.ListAttachmentsRequest(netns_path=""), pb.ListAttachmentsResponse() as found:
                # It follows the node's overlay address.
                first = found.items[0].attachment.key if found.items else None
                if self.addresses and first == write_key(OVERLAY_KEY):
                    found.items.insert(1, write_own_item(KEY, self.addresses, KEY.interface))
            case _:
                pass

    def metrics(self) -> Iterable[Metric]:
        """See `Feature`."""
        from weave_router.features.multicast.metrics import collect

        return collect(self.refused)

    def _on_attached(self, record: Record) -> None:
        """A former pod may have had the same link."""
        if record.link in self._members:
            self._unread.add(record.link)
        self.refresh()

    async def reset(self) -> list[str]:
        """Removes everything from the kernel of a node that is idle. Returns what stays."""
        try:
            if self._is_started:
                async with self._writing:
                    await run_in(self._thread, partial(copier.remove, self._nft))
        except copier.REFUSALS as error:
            return [f"{rules.DEVICE}: {error}"]
        self.addresses, self._applied = (), None
        return []

    @property
    def refused(self) -> int:
        """The memberships that are past a limit now."""
        of_node = self._applied.refused if self._applied else 0
        return of_node + sum(each.refused for each in self._members.values())

    def status(self) -> pb.ListGroupsResponse:
        """The groups as the kernel has them."""
        answer, plan = pb.ListGroupsResponse(off=self._off, refused=self.refused), self._applied
        if plan is not None:
            answer.address = write_address(plan.own[0])
            for group in plan.groups:
                pods = (a for each in plan.local.get(group, ()) for a in each.addresses)
                answer.groups.add(
                    address=write_address(group),
                    members=[write_address(a) for a in sorted(pods) if a.family is group.family],
                    peers=sorted(str(end.peer) for end in plan.remote.get(group, ())),
                )
        return answer

    async def run(self, gossip: GossipAsyncStub, ipam: IpamAsyncStub) -> None:
        """See `Feature`."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow_members(gossip, ipam))
            tasks.create_task(self._follow_documents(gossip))
            if not self._off:
                tasks.create_task(self._keeper.run())

    async def _follow_documents(self, gossip: GossipAsyncStub) -> None:
        def learn(told: Mapping[PeerName, groups.Document]) -> None:
            # gossip may have lost its state, while the members are still there.
            known, had = {peer.name for peer in self._node.others}, self._documents or {}
            self._documents = {**{p: d for p, d in had.items() if p in known}, **told}
            self._is_used |= any(each.address for each in told.values())
            self.refresh()

        await follow_documents(gossip, codec.TOPIC, codec.read, learn)

    async def _follow_members(self, gossip: GossipAsyncStub, ipam: IpamAsyncStub) -> None:
        node, document = self._node, replication.OwnDocument(gossip, codec.TOPIC)
        due, repairs = 0.0, 0
        while not node.idle:
            self._woken.clear()
            began, faults, is_done = time.process_time(), [], False
            if repairs != node.data_path.drift.repairs:
                # Whatever has damaged the other objects of the router may have damaged the device.
                due, repairs, self._is_intact = 0.0, node.data_path.drift.repairs, False
            if is_due := time.monotonic() >= due:
                due = time.monotonic() + node.settings.resync_interval_s
            try:
                if self._off:
                    is_done = await self._leave(document, ipam)
                else:
                    is_done = await self._round(document, ipam, is_due=is_due)
            except (*copier.REFUSALS, DomainError) as error:
                faults, due = [f"multicast cannot be updated: {error}"], 0.0
            if self._applied and self._applied.refused:
                faults.append(_NODE_IS_FULL)
            self._name_refused_pods()
            node.problems.tell("multicast", [Problem(PROBLEM, text) for text in faults])
            await asyncio.sleep(max(_PAUSE_S, _PAUSE_FACTOR * (time.process_time() - began)))
            with contextlib.suppress(TimeoutError):
                # Nothing reports a removed pod or a repair.
                is_quiet = is_done and not self._is_used
                async with asyncio.timeout(None if is_quiet else _RETRY_S):
                    await self._woken.wait()
        await asyncio.Future()

    async def _round(
        self, document: replication.OwnDocument, ipam: IpamAsyncStub, *, is_due: bool
    ) -> bool:
        """False: something is missing. Until ring and documents are known, all stays as found."""
        node = self._node
        if not node.data_path.stands:
            # Joins before the first rules are not reported, so the sandboxes are read after them.
            return False
        before_mtu, self._mtu = self._mtu, self._smallest_mtu()
        if (is_due or self._mtu != before_mtu) and self._is_used:
            self._doubt_all()
        await self._read_members()
        if not self._is_used:
            return not self._unread
        name, rings = node.own.name, node.mesh.rings
        if name is None or not rings or self._documents is None:
            return False
        owned = {
            a.family for a in self.addresses if (r := rings.get(a.family)) and r.owner_of(a) == name
        }
        if not owned >= rings.keys():
            with domain_errors():
                request = ipam_pb2.AllocateRequest(key=write_key(KEY))
                answer = await ipam.Allocate(request, timeout=_CALL_TIMEOUT_S)
            found = read_all(read_interface, answer.addresses, "addresses")
            self.addresses = tuple(sorted(host for host, _ in found))
        ring = rings.get(self.addresses[0].family)
        if ring is None or node.idle:
            return False
        pods = (each for _, each in sorted(self._members.items()))
        plan = groups.plan(name, self.addresses, pods, self._documents, ring, node.settings)
        if plan != self._applied or (not self._is_intact and node.settings.repairs_drift):
            async with self._writing:
                await self._write(plan)
        return await document.publish(codec.write(groups.Document(plan.own[0], (*plan.local,))))

    async def _restore(self, _changed_at: float | None) -> Sequence[str]:
        """Writes everything again, because the device and the elements of sets are not compared."""
        # After a flush the policies must come back first.
        await asyncio.sleep(_PAUSE_S)
        async with self._writing:
            self._is_intact = False
            if self._applied is None or not self._node.settings.repairs_drift:
                return ()
            has_changed = await run_in(self._thread, copier.read_rules) != self._written
            await self._write(self._applied)
        return ["the rules of multicast"] if has_changed else ()

    async def _write(self, plan: groups.Plan) -> None:
        if self._node.idle:
            return
        before, self._is_intact = self._applied if self._is_intact else None, False
        work = partial(copier.arrange, self._nft, plan, self._config.proc_sys, before)
        await run_in(self._thread, work)
        self._written = await run_in(self._thread, copier.read_rules)
        self._applied, self._is_intact = plan, True

    async def _leave(self, document: replication.OwnDocument, ipam: IpamAsyncStub) -> bool:
        """Undoes what a former process did. The document goes last, and so says what is left."""
        name = self._node.own.name
        told = (self._documents or {}).get(name) if name else None
        if not self.addresses and not (told and told.address):
            return True
        await run_in(self._thread, partial(copier.remove, self._nft))
        with domain_errors():
            await ipam.Release(ipam_pb2.ReleaseRequest(key=write_key(KEY)), timeout=_CALL_TIMEOUT_S)
        self.addresses = ()
        return await document.publish(codec.write(groups.Document()))

    async def _read_members(self) -> None:
        records = {record.link: record for record in self._node.attachments}
        self._members = {link: each for link, each in self._members.items() if link in records}
        self._unread &= records.keys()
        if self._is_used:
            self._unread |= records.keys() - self._members.keys()
        failures, self._failures = self._failures, {}
        most, reason = self._config.group_limit, ""
        for link in [link for link in self._unread if records[link].phase is Phase.ACTIVE]:
            self._unread.discard(link)
            work = partial(members.read, records[link], self._members.get(link), most, self._mtu)
            try:
                found = self._members[link] = await run_in(self._thread, work)
            except (OSError, DomainError) as error:
                self._unread.add(link)
                self._failures[link] = failures.get(link, 0) + 1
                if self._failures[link] >= _FAILURES_TO_WARN:
                    reason = f"{records[link].key}: {error}"
                continue
            self._is_used |= any(group not in BROADCASTS for group in found.groups)
        self._reading.note(reason)

    def _smallest_mtu(self) -> int:
        """Of the pods of this node, and of the other nodes."""
        node = self._node
        remote = (each.mtu for each in node.mesh.endpoints.values() if each.mtu)
        local = (record.mtu for record in node.attachments if record.mtu)
        return max(MIN_IPV4_MTU, min((*remote, *local), default=0))

    def _doubt_all(self) -> None:
        self._unread.update(record.link for record in self._node.attachments)

    def _doubt(self, link: str) -> None:
        self._unread.add(link)
        self.refresh()

    def _on_reports(self, reports: members.Reports) -> None:
        # uvloop forgets a socket that has reported an error, such as lost messages.
        loop = asyncio.get_running_loop()
        loop.remove_reader(reports.fileno())
        loop.add_reader(reports.fileno(), self._on_reports, reports)
        try:
            found = set(reports.read())
        except OSError:
            found = {(record.link, rules.REPORT) for record in self._node.attachments}
        for link, kind in found:
            if self._node.attachments.of_link(link) is None:
                continue
            if kind in _LIMITS:
                self._report.of_link(link, _LIMITS[kind])
            if kind == rules.REPORT:
                self._doubt(link)
            elif kind == rules.JOINS:
                # The reports of the next second may be dropped without notice.
                loop.call_later(_RETRY_S, self._doubt, link)
            elif not self._is_used:
                self._is_used = True
                self.refresh()

    def _name_refused_pods(self) -> None:
        for link, member in self._members.items():
            if member.refused:
                self._report.of_link(link, _TOO_MANY_GROUPS)
        for link in sorted(self._applied.short if self._applied else ()):
            self._report.of_link(link, _TOO_MANY_MEMBERS)
