"""Decides when the programs of the fast path run, and keeps conntrack in step with them."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from google.protobuf.message import Message

from weave.router.v1 import router_pb2 as pb
from weave_model.errors import Conflict
from weave_router.core import settings
from weave_router.core.attach.attachments import Phase
from weave_router.core.changes.diff import Add
from weave_router.core.encryption import Mode
from weave_router.core.errors import KernelRefused
from weave_router.core.planner import switches
from weave_router.core.planner.inputs import Inputs, Share
from weave_router.core.state import KernelState, Sysctl
from weave_router.features.fast_path.core import flow_cache, rules
from weave_router.features.fast_path.core.flow_cache import PAUSED, FlowCache, Found
from weave_router.features.fast_path.kernel.api import Datapath
from weave_router.kernel.event_source import Concern
from weave_router.kernel.firewall.nftables import NftablesError
from weave_router.node.feature import Feature
from weave_router.reconcile.threads import run_in
from weave_router.router import Router
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

if TYPE_CHECKING:
    from prometheus_client import Metric

    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub
    from weave.ipam.v1.ipam_pb2_grpc import IpamAsyncStub

# How often the devices are compared without a reason. The kernel does not report all programs.
_RESYNC_S = 60.0
# New pods come in groups, and the next CNI plugin may limit their traffic. Until then their packets
# take the normal path.
PAUSE_S = 1.0
# The programs stay after so many failed updates in a row.
_MOST_FAILURES = 2
_OPTION_OFF = "the option --fast-path is off (`fastPath` in the chart)"


log = logging.getLogger(__name__)


class FastPath(Feature):
    """Keeps `node.fast_path`. Belongs to one event loop."""

    def __init__(self, router: Router, datapath: Datapath) -> None:
        # `found.reason` is empty while packets use the fast path.
        self.found = Found("it has not started yet")
        self._node = router.node
        self._kernel = router.kernel
        self._executor = router.threads.reconcile
        self._reconciler = router.reconciler
        self._datapath = datapath
        # The kernel can run the programs, so rules and settings are prepared for them.
        self._is_supported = False
        self._exits: frozenset[str] = frozenset()
        self._wake = asyncio.Event()
        self._logged = ""
        self._is_paused = False
        self._failures = 0
        self._removing = Retried("remove the fast path")
        self._refreshing = Retried("keep the conntrack entries of the fast path")
        self._refresh_at = 0.0
        self._lock = asyncio.Lock()
        # Until when other CNI plugins may configure the port of each pod.
        self._new_until: dict[str, float] = {}
        router.kernel.when_changed(datapath.invalidate)
        router.node.signals.facts_changed.connect(self.refresh)
        router.node.signals.attached.connect(lambda _: self.refresh())
        router.node.signals.kernel_changed.connect(self._on_kernel_change)

    async def start(self, found: KernelState) -> None:
        """Removes what a former process left, if this one has no fast path."""
        self._node.fast_path.learn_presence(is_there=True)
        if self._node.settings.fast_path is settings.FastPath.OFF:
            self.found = Found(_OPTION_OFF)
        may_encrypt = self._node.paths.snapshot().mode is not Mode.OFF
        if may_encrypt or self._node.settings.fast_path is settings.FastPath.OFF:
            await self._try_to_remove()

    def refresh(self) -> None:
        """The node's facts have changed. Never blocks."""
        self._wake.set()

    async def run(self, gossip: GossipAsyncStub, ipam: IpamAsyncStub) -> None:
        """Follows pods, peers and devices forever."""
        while self._node.settings.fast_path is settings.FastPath.OFF:
            await asyncio.sleep(_RESYNC_S)
            await self._detach_programs()
        while True:
            self._wake.clear()
            can_begin = self._node.data_path.stands and not self._node.lacks()
            if can_begin:
                await self._sync()
            else:
                # The programs of the former process go on.
                await self._refresh_conntrack()
            await is_set_within(self._wake, self._next_sync_s() if can_begin else 0)
            await asyncio.sleep(PAUSE_S)

    async def reset(self) -> list[str]:
        """Raises KernelRefused if the programs stay."""
        await self._remove()
        return []

    def close(self) -> None:
        """Without a router, nothing would correct the conntrack entries of fast connections."""
        try:
            self._switch_off()
        except (OSError, KernelRefused) as error:
            log.warning("cannot leave the connections of the fast path to conntrack: %s", error)
        finally:
            self._datapath.close()

    def plan(self, inputs: Inputs) -> Share:
        """See `Feature`."""
        return rules.share(self._exits) if self._is_supported else Share()

    async def answer(self, request: Message, response: Message) -> None:
        """See `Feature`."""
        if isinstance(response, pb.GetStatusResponse):
            response.fast_path.CopyFrom(_write_status(self.found))
            # The next answer will have newer counters.
            self.refresh()
        elif isinstance(request, pb.SwitchFastPathRequest):
            await self.switch(on=request.on)

    def metrics(self) -> Iterable[Metric]:
        """See `Feature`."""
        from weave_router.features.fast_path.metrics import collect

        return collect(self.found)

    async def switch(self, *, on: bool) -> None:
        """Lets packets use the fast path, or keeps them from it until this process exits. Raises
        Conflict if there is none, or if it has not changed."""
        if self._node.settings.fast_path is settings.FastPath.OFF:
            raise Conflict(_OPTION_OFF)
        if reason := self._node.lacks():
            raise Conflict(reason)
        self._is_paused = not on
        await self._sync()
        reason = self.found.reason
        if reason and reason != PAUSED:
            raise Conflict(reason)
        if self._failures:
            raise Conflict("the kernel has refused it, see the log. The router tries again")

    def _on_kernel_change(self, concern: Concern) -> None:
        # Chains of other programs are a part of the state.
        if concern & (Concern.QUEUES | Concern.STATE):
            self.refresh()

    async def _sync(self) -> None:
        async with self._lock:
            before, self.found = self.found, await self._attach_programs()
            is_less = self.found.left_alone.keys() - before.left_alone.keys()
            if is_less or self.found.reason != before.reason:
                # Connections may have left the fast path, and no program reports their resets.
                self._refresh_at = 0.0
            self._log_state()
            await self._refresh_conntrack()

    async def _refresh_conntrack(self) -> None:
        node, facts, now = self._node, self._node.fast_path, asyncio.get_running_loop().time()
        # The programs of 0.2.0 have just been replaced.
        ends_liberal = switches.LIBERAL in facts.loosened and self._is_supported
        ends_liberal &= not self._failures and not node.lacks()
        if not facts.is_there:
            self._refreshing.give_up()
        elif now >= self._refresh_at or ends_liberal:
            with self._refreshing.attempt():
                if ends_liberal:
                    await self._restore(frozenset([switches.LIBERAL]))
                    node.on_change()
                await asyncio.to_thread(self._correct_entries)
                self._refresh_at = now + _RESYNC_S

    def _correct_entries(self) -> None:
        """A reset must close a relaxed entry, and an idle one must stay. `PATIENCE` is not enough:
        the kernel gives it only to new entries, and a flush of the ruleset takes it from all."""
        self._kernel.tracking.forget_sequences(self._node.universes)
        self._kernel.tracking.prolong(self._node.universes)

    def _switch_off(self) -> None:
        """Afterwards conntrack sees each packet, so the entries need no further correction. The
        programs report resets until then, so they must not be removed before. Blocks."""
        if self._datapath.switch_off():
            self._correct_entries()

    async def _attach_programs(self) -> Found:
        node = self._node
        if reason := node.lacks():
            return Found(reason)
        pods = [record.link for record in node.attachments if record.phase is Phase.ACTIVE]
        wanted = flow_cache.wanted(node.inputs(), pods)
        if isinstance(wanted, str):
            self._is_supported = False
            await self._detach_programs()
            return Found(wanted)
        new = self._new_ports(pods)
        wanted = replace(wanted, new_pods=new, is_paused=self._is_paused)
        was_there = node.fast_path.is_there
        try:
            node.fast_path.learn_presence(is_there=True)
            if wanted.is_paused:
                await run_in(self._executor, self._switch_off)
            found = await self._arrange(wanted)
            if not self._is_supported:
                # Only these return to 0 later. kube-proxy may have set another one, and needs it.
                if node.fast_path.loosen(await self._unset_sysctls([switches.LATE_RESETS])):
                    node.on_change()
                self._is_supported = True
                await self._reconciler.settled()
                # The node may have been reset since then.
                if reason := node.lacks():
                    return Found(reason)
                found = await self._arrange(wanted)
        except Exception as error:  # noqa: BLE001 - also of the self-test; the status has the reason
            return await self._failed(str(error) or repr(error), was_there=was_there)
        self._failures = 0
        self._removing.give_up()
        return found

    async def _failed(self, reason: str, *, was_there: bool) -> Found:
        self._failures += 1
        if self._is_supported and self._failures <= _MOST_FAILURES:
            log.warning("cannot update the fast path: %s", reason)
            self._wake.set()
            return self.found
        self._is_supported = False
        # A report of a change would begin the next update, again and again.
        await (self._detach_programs() if was_there else self._try_to_remove())
        return Found(reason)

    async def _unset_sysctls(self, paths: Collection[str]) -> list[str]:
        """The settings of connection tracking that are not 1."""
        found = await run_in(self._executor, lambda: self._kernel.found(paths))
        return [path for path in paths if Sysctl(path, "1") not in found.sysctls]

    def _new_ports(self, links: Iterable[str]) -> frozenset[str]:
        """The ports that other CNI plugins may still configure. After a restart of the router all
        are new."""
        now = asyncio.get_running_loop().time()
        end, known = now + self._node.settings.fast_path_delay.total_seconds(), self._new_until
        self._new_until = {link: known.get(link, end) for link in links}
        return frozenset(link for link, until in self._new_until.items() if until > now)

    def _next_sync_s(self) -> float:
        now = asyncio.get_running_loop().time()
        ends = self._refresh_at, *self._new_until.values()
        return min([_RESYNC_S, *(end - now for end in ends if end > now)])

    async def _detach_programs(self) -> None:
        """Removes the programs once, also those of a former process. If the kernel refuses it, the
        next call tries again."""
        facts = self._node.fast_path
        before = facts.is_there, facts.loosened
        if any(before) or self._removing.failure:
            await self._try_to_remove()
        if (facts.is_there, facts.loosened) != before:
            # Other nodes may wait for it before they drop unencrypted packets.
            self._node.on_change()

    async def _try_to_remove(self) -> None:
        with self._removing.attempt():
            await self._remove()

    async def _remove(self) -> None:
        """Removes the programs, and restores the settings of connection tracking. Raises
        KernelRefused."""
        facts = self._node.fast_path
        try:
            # A refusal must not keep the programs. The entries are corrected again below.
            with contextlib.suppress(OSError, KernelRefused):
                await run_in(self._executor, self._switch_off)
            removed = await run_in(self._executor, self._datapath.remove)
            facts.learn_presence(is_there=False)
            if removed or facts.loosened or self._removing.failure:
                await self._restore(facts.loosened & {switches.LIBERAL})
                await asyncio.to_thread(self._correct_entries)
                await self._restore(facts.loosened)
        except (OSError, KernelRefused, NftablesError) as error:
            raise KernelRefused(f"cannot remove the fast path: {error}") from error

    async def _restore(self, paths: frozenset[str]) -> None:
        kernel, universes = self._kernel, self._node.universes
        if switches.LIBERAL in paths:
            # Tracking has not seen most of their packets, and would call the next one invalid.
            await run_in(self._executor, lambda: kernel.tracking.loosen(universes))
        changed = paths.difference(await self._unset_sysctls(paths))
        settings = [Add(Sysctl(path, "0")) for path in sorted(changed)]
        if failed := await run_in(self._executor, lambda: kernel.apply(settings)):
            raise OSError(failed[0].reason)
        self._node.fast_path.restore(paths)

    async def _arrange(self, wanted: FlowCache) -> Found:
        found = await run_in(self._executor, lambda: self._datapath.arrange(wanted))
        if found.exits != self._exits:
            self._exits = found.exits
            self._node.on_change()
        return found

    def _log_state(self) -> None:
        reason = self.found.reason
        text = f"no fast path: {reason}" if reason else "known connections take the fast path"
        if text != self._logged:
            self._logged = text
            log.info("%s", text)


def _write_status(found: Found) -> pb.GetStatusResponse.FastPath:
    counters = found.counters
    return pb.GetStatusResponse.FastPath(
        is_off=found.reason == _OPTION_OFF,
        reason=found.reason,
        sent=counters.sent,
        received=counters.received,
        local=counters.local,
        learned=counters.learned,
        stale=counters.stale,
        missed=counters.missed,
        wrapped=counters.wrapped,
        unwrapped=counters.unwrapped,
        left_alone=[
            pb.GetStatusResponse.FastPath.Device(name=name, reason=reason)
            for name, reason in sorted(found.left_alone.items())
        ],
    )
