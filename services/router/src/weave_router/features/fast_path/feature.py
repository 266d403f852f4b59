"""Keeps the fast path of known connections (docs/adr/0022)."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterable
from concurrent.futures import Executor
from dataclasses import replace

from weave_model.errors import Conflict
from weave_router.core.attach.attachments import Phase
from weave_router.core.changes.diff import Add
from weave_router.core.encryption import Mode
from weave_router.core.errors import KernelRefused
from weave_router.core.planner import switches
from weave_router.core.settings import FastPath
from weave_router.core.state import Sysctl
from weave_router.features.fast_path.core import flow_cache
from weave_router.features.fast_path.core.flow_cache import PAUSED, FlowCache, Found
from weave_router.kernel.api import Kernel
from weave_router.kernel.firewall.nftables import NftablesError
from weave_router.node.node import Node
from weave_router.reconcile.reconciler import Reconciler
from weave_router.reconcile.threads import run_in
from weave_runtime.retried import Retried
from weave_runtime.waits import is_set_within

# How often the devices are looked at without a reason. The kernel does not report all programs.
_WATCH_S = 60.0
# New pods come in groups, and the next CNI plugin may limit their traffic. Until then their packets
# take the normal path.
PAUSE_S = 1.0
# The programs stay after so many failed looks in a row.
_MOST_FAILURES = 2
_OPTION_OFF = "the option --fast-path is off (`fastPath` in the chart)"


log = logging.getLogger(__name__)


class FastPathKeeper:
    """Keeps `node.fast_path`. Belongs to one event loop."""

    def __init__(
        self, node: Node, kernel: Kernel, executor: Executor, reconciler: Reconciler
    ) -> None:
        self._node = node
        self._kernel = kernel
        self._executor = executor
        self._reconciler = reconciler
        self._wake = asyncio.Event()
        self._told = ""
        self._is_paused = False
        self._failures = 0
        self._removing = Retried("remove the fast path")
        self._tending = Retried("keep the conntrack entries of the fast path")
        self._tend_at = 0.0
        self._lock = asyncio.Lock()
        # Until when other CNI plugins may configure the port of each pod.
        self._new_until: dict[str, float] = {}

    async def adopt(self) -> None:
        """Removes what a former process left, if this one has no fast path."""
        self._node.fast_path.learn_presence(is_there=True)
        if self._node.settings.fast_path is FastPath.OFF:
            self._node.fast_path.learn_found(Found(_OPTION_OFF))
        may_encrypt = self._node.paths.snapshot().mode is not Mode.OFF
        if may_encrypt or self._node.settings.fast_path is FastPath.OFF:
            await self._try_to_remove()

    def refresh(self) -> None:
        """The node's facts have changed. Never blocks."""
        self._wake.set()

    async def run(self) -> None:
        """Follows pods, peers and devices forever."""
        while self._node.settings.fast_path is FastPath.OFF:
            await asyncio.sleep(_WATCH_S)
            await self._clear()
        while True:
            self._wake.clear()
            can_begin = self._node.data_path.stands and not self._node.lacks()
            if can_begin:
                await self._look()
            else:
                # The programs of the former process go on.
                await self._tend()
            await is_set_within(self._wake, self._next_look_s() if can_begin else 0)
            await asyncio.sleep(PAUSE_S)

    async def switch(self, *, on: bool) -> None:
        """Lets packets use the fast path, or keeps them from it until this process exits. Raises
        Conflict if there is none, or if it has not changed."""
        if self._node.settings.fast_path is FastPath.OFF:
            raise Conflict(_OPTION_OFF)
        if reason := self._node.lacks():
            raise Conflict(reason)
        self._is_paused = not on
        await self._look()
        reason = self._node.fast_path.found.reason
        if reason and reason != PAUSED:
            raise Conflict(reason)
        if self._failures:
            raise Conflict("the kernel has refused it, see the log. The router tries again")

    async def _look(self) -> None:
        async with self._lock:
            self._node.fast_path.learn_found(await self._arranged())
            self._tell()
            await self._tend()

    async def _tend(self) -> None:
        node, facts, now = self._node, self._node.fast_path, asyncio.get_running_loop().time()
        # The programs of 0.2.0 have just been replaced.
        ends_liberal = switches.LIBERAL in facts.loosened and facts.is_possible
        ends_liberal &= not self._failures and not node.lacks()
        if not facts.is_there:
            self._tending.give_up()
        elif now >= self._tend_at or ends_liberal:
            with self._tending.attempt():
                if ends_liberal:
                    await self._restore(frozenset([switches.LIBERAL]))
                    node.on_change()
                await self._correct_entries()
                self._tend_at = now + _WATCH_S

    async def _correct_entries(self) -> None:
        """A reset must close a relaxed entry, and an idle one must stay. `PATIENCE` is not enough:
        the kernel gives it only to new entries, and a flush of the ruleset takes it from all."""
        for correct in (self._kernel.tracking.forget_sequences, self._kernel.tracking.prolong):
            await asyncio.to_thread(correct, self._node.universes)

    async def _arranged(self) -> Found:
        node = self._node
        if reason := node.lacks():
            return Found(reason)
        pods = [record.link for record in node.attachments if record.phase is Phase.ACTIVE]
        wanted = flow_cache.wanted(node.inputs(), pods)
        if isinstance(wanted, str):
            node.fast_path.learn_support(is_possible=False)
            await self._clear()
            return Found(wanted)
        new = self._new_among(pods)
        wanted = replace(wanted, new_pods=new, is_paused=self._is_paused)
        was_there = node.fast_path.is_there
        try:
            node.fast_path.learn_presence(is_there=True)
            found = await self._arrange(wanted)
            if not node.fast_path.is_possible:
                # Only these return to 0 later. kube-proxy may have set another one, and needs it.
                if node.fast_path.loosen(await self._strict_among([switches.LATE_RESETS])):
                    node.on_change()
                node.fast_path.learn_support(is_possible=True)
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
        facts = self._node.fast_path
        self._failures += 1
        if facts.is_possible and self._failures <= _MOST_FAILURES:
            log.warning("cannot update the fast path: %s", reason)
            self._wake.set()
            return facts.found
        facts.learn_support(is_possible=False)
        # A report of a change would begin the next look, again and again.
        await (self._clear() if was_there else self._try_to_remove())
        return Found(reason)

    async def _strict_among(self, paths: Collection[str]) -> list[str]:
        """The settings of connection tracking that are not 1."""
        found = await run_in(self._executor, lambda: self._kernel.found(paths))
        return [path for path in paths if Sysctl(path, "1") not in found.sysctls]

    def _new_among(self, links: Iterable[str]) -> frozenset[str]:
        """The ports that other CNI plugins may still configure. After a restart of the router all
        are new."""
        now = asyncio.get_running_loop().time()
        end, known = now + self._node.settings.fast_path_delay.total_seconds(), self._new_until
        self._new_until = {link: known.get(link, end) for link in links}
        return frozenset(link for link, until in self._new_until.items() if until > now)

    def _next_look_s(self) -> float:
        now = asyncio.get_running_loop().time()
        ends = self._tend_at, *self._new_until.values()
        return min([_WATCH_S, *(end - now for end in ends if end > now)])

    async def _clear(self) -> None:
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
            await self.remove()

    async def remove(self) -> None:
        """Removes the programs, and restores the settings of connection tracking. Raises
        KernelRefused."""
        kernel, facts = self._kernel, self._node.fast_path
        try:
            removed = await run_in(self._executor, kernel.remove_flow_cache)
            facts.learn_presence(is_there=False)
            if removed or facts.loosened or self._removing.failure:
                await self._restore(facts.loosened & {switches.LIBERAL})
                await self._correct_entries()
                await self._restore(facts.loosened)
        except (OSError, KernelRefused, NftablesError) as error:
            raise KernelRefused(f"cannot remove the fast path: {error}") from error

    async def _restore(self, paths: frozenset[str]) -> None:
        kernel, universes = self._kernel, self._node.universes
        if switches.LIBERAL in paths:
            # Tracking has not seen most of their packets, and would call the next one invalid.
            await run_in(self._executor, lambda: kernel.tracking.loosen(universes))
        changed = paths.difference(await self._strict_among(paths))
        settings = [Add(Sysctl(path, "0")) for path in sorted(changed)]
        if failed := await run_in(self._executor, lambda: kernel.apply(settings)):
            raise OSError(failed[0].reason)
        self._node.fast_path.restore(paths)

    async def _arrange(self, wanted: FlowCache) -> Found:
        return await run_in(self._executor, lambda: self._kernel.arrange_flow_cache(wanted))

    def _tell(self) -> None:
        reason = self._node.fast_path.found.reason
        text = f"no fast path: {reason}" if reason else "known connections take the fast path"
        if text != self._told:
            self._told = text
            log.info("%s", text)
