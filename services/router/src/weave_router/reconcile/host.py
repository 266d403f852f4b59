"""The devices and routes of the host around the data plane. They may change at any time.

Only a first start fails because of the host. Later, a failure would take the network from running
pods.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import Executor

from weave_model.errors import Conflict
from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Family, Prefix, format_address
from weave_router.core.changes.diff import Add
from weave_router.core.errors import KernelRefused, RangeOverlap, WeaveNetRuns
from weave_router.core.naming import TUNNEL_GROUP, is_own_device
from weave_router.core.planner import precedence, switches
from weave_router.core.planner.inputs import Options
from weave_router.core.planner.overlap import HostRoute, overlaps
from weave_router.core.rules import unmasqueraded
from weave_router.core.state import KernelState
from weave_router.core.underlay import Underlay, Way
from weave_router.kernel.api import Kernel, OldWeave
from weave_router.kernel.event_source import Concern
from weave_router.node.node import Node
from weave_router.node.problems import Problem

# Documentation ranges (RFC 5737, RFC 3849). No host has these addresses, so
# the default route answers.
ANYWHERE = (Prefix.parse("192.0.2.1"), Prefix.parse("2001:db8::1"))
# A host may change its routes all the time, for example with BGP.
PAUSE_S = 0.5
# More than these have one cause.
_MAX_NAMED = 8

log = logging.getLogger(__name__)


class Host:
    """Keeps the node's facts about the host up to date. Belongs to one event loop."""

    def __init__(
        self, node: Node, kernel: Kernel, executor: Executor, on_change: Callable[[], None]
    ) -> None:
        self._node = node
        self._kernel = kernel
        self._executor = executor
        self._on_change = on_change
        self._wanted = Concern.NOTHING
        self._wake = asyncio.Event()
        self._overlaps: list[Problem] = []
        self._separated: frozenset[Family] = frozenset()
        # Addresses of the node and of its peers at the last check.
        self._looked_for: tuple[tuple[Prefix, ...], frozenset[Prefix]] = ((), frozenset())

    async def check(self, *, is_first: bool) -> None:
        """The check before everything else. At a first start it raises
        RangeOverlap and WeaveNetRuns."""
        self._node.host.learn_ipv6(is_there=self._kernel.has_ipv6())
        old = await self._check_old_weave()
        await self._check_overlaps()
        # Beside our own routes, such a device is one of ours that another program has changed.
        has_clash = (old.pods or old.devices) and not self._node.data_path.inherits
        if has_clash and self._node.host.old_ranges:
            raise WeaveNetRuns(
                f"Weave Net has the devices and ports that belong to port {FOOTPRINT.port}: "
                "a migration from it needs another one, such as WEAVE_BASE_PORT=6793"
            )
        if is_first:
            if old.pods:
                raise WeaveNetRuns(_describe_pods(old.pods))
            if self._overlaps:
                raise RangeOverlap(self._overlaps[0].text)
            if FOOTPRINT.is_default and not self._node.host.old_ranges:
                await self._remove_old_weave(old.devices)
        await self.find_uplinks()

    def look_again(self, concern: Concern) -> None:
        """Requests a check after a change. Idempotent; never blocks."""
        self._wanted |= concern & (Concern.UPLINKS | Concern.OVERLAPS)
        if self._wanted:
            self._wake.set()

    def follow_facts(self) -> None:
        """Requests a check if the node or its peers have new addresses.
        Idempotent; never blocks."""
        if self._looked_for != (self._node.own.underlay, self._peers()):
            self._wake.set()
        if self._node.host.routes:
            self.look_again(Concern.OVERLAPS)

    async def follow(self) -> None:
        """Checks after each request forever."""
        check = self._node.problems.self_check("check the devices and routes of the host")
        while True:
            await self._wake.wait()
            self._wake.clear()
            wanted, self._wanted = self._wanted, Concern.NOTHING
            # The kernel does not report all routes that disappear with their device.
            has_looked = Concern.OVERLAPS in wanted or bool(self._node.host.routes)
            with check.attempt():
                if has_looked:
                    await self._check_overlaps()
                await self._check_old_weave()
                if await self.find_uplinks(has_same_routes=not wanted) or has_looked:
                    self._on_change()
            if check.failure:
                self.look_again(wanted | Concern.OVERLAPS)
            await asyncio.sleep(PAUSE_S)

    async def find_uplinks(self, *, has_same_routes: bool = False) -> bool:
        """Finds the devices with underlay addresses and those that lead to the
        peers and to the outside.

        Returns whether something has changed.
        """
        node, peers = self._node, self._peers()
        (own, known), self._looked_for = self._looked_for, (node.own.underlay, peers)
        kept: frozenset[Way] = frozenset()
        if has_same_routes and own == node.own.underlay and known <= peers:
            # Each address takes two requests.
            kept, peers = node.host.underlay.peers, peers - known

        def find() -> Underlay:
            uplinks = tuple(self._kernel.uplinks(node.own.underlay))
            to_peers, outside = kept | self._kernel.ways(peers), self._kernel.ways(ANYWHERE)
            listed = node.settings.non_masquerade_cidrs
            held = self._kernel.device_addresses() if listed else []
            aliases = unmasqueraded.aliases(listed, held, node.own.underlay)
            return Underlay(uplinks, to_peers, outside, self._kernel.wired_bridges(), aliases)

        found = await asyncio.get_running_loop().run_in_executor(self._executor, find)
        has_changed = node.host.learn_underlay(found)
        held = {uplink.address for uplink in found.uplinks}
        missing = [address for address in node.own.underlay if address not in held]
        node.problems.tell("underlay", map(_describe_missing, missing))
        return has_changed

    async def restore_settings(self, options: Options) -> list[str]:
        """Restores the settings of the host that nothing else needs. Returns those that stay, and a
        text for each failure."""
        loop = asyncio.get_running_loop()
        paths = switches.paths(options)
        found = await loop.run_in_executor(self._executor, self._kernel.found, paths)
        restored = [Add(switch) for switch in switches.given_back(found)]
        failed = await loop.run_in_executor(self._executor, self._kernel.apply, restored)
        left = switches.left_behind(options, found)
        return left + [f"{each.operation}: {each.reason}" for each in failed]

    def _peers(self) -> frozenset[Prefix]:
        return frozenset(address for peer in self._node.others for address in peer.underlay)

    async def _check_overlaps(self) -> None:
        node, loop = self._node, asyncio.get_running_loop()
        found = await loop.run_in_executor(self._executor, self._kernel.foreign_routes)
        node.host.learn_routes(precedence.relevant(node.universes, found))
        node.host.learn_old_routes(found)
        own = node.destinations if node.host.routes else frozenset()
        by_destination = {route.destination: route for route in node.host.routes}
        pairs = overlaps(node.universes, by_destination, await self._addresses_of_wide_routes())
        self._overlaps = [
            Problem("route-overlap", _describe(universe, by_destination[destination], own))
            for universe, destination in pairs[:_MAX_NAMED]
        ]
        first = [r for r in node.host.routes if r.preference <= precedence.OWN_PREFERENCE]
        ahead = [_describe_first(r) for r in first if precedence.outranked(own, (r,))]
        node.problems.tell("host routes", [*ahead[:_MAX_NAMED], *self._overlaps])
        self._note_tables()

    async def _addresses_of_wide_routes(self) -> list[Prefix]:
        """Those of the host on networks that are wider than a universe."""
        if not self._node.host.routes:
            return []
        loop = asyncio.get_running_loop()
        return [
            each.address
            for each in await loop.run_in_executor(self._executor, self._kernel.device_addresses)
            if not is_own_device(each.link)
            if any(
                u.contains(each.address) and each.length < u.length for u in self._node.universes
            )
        ]

    def _note_tables(self) -> None:
        before, self._separated = self._separated, self._node.separated
        for family in self._separated - before:
            log.info(
                "routes of the host take precedence, so IPv%s routes to pods are in table %d now",
                family,
                precedence.OWN_TABLE,
            )
        for family in before - self._separated:
            log.info("IPv%s routes to pods are in the main table again", family)

    async def _check_old_weave(self) -> OldWeave:
        if not FOOTPRINT.is_default:
            # No name clashes, so it may run beside us.
            return OldWeave()
        found = await asyncio.get_running_loop().run_in_executor(
            self._executor, self._kernel.old_weave
        )
        problems = [Problem("weave-net", _describe_pods(found.pods))] if found.pods else []
        self._node.problems.tell("old weave", problems)
        return found

    async def _remove_old_weave(self, devices: Iterable[str]) -> None:
        loop = asyncio.get_running_loop()
        for name in devices:
            # The removal of one end of a link removes the other one, too.
            log.info("removing a device that Weave Net left: %s", name)
            try:
                await loop.run_in_executor(self._executor, self._kernel.detach, name)
            except KernelRefused as error:
                log.warning("a device that Weave Net left cannot be removed: %s", error)
        try:
            for name in await loop.run_in_executor(self._executor, self._kernel.remove_old_rules):
                log.info("removed a chain that Weave Net left: %s", name)
        except KernelRefused as error:
            log.warning("%s", error)


def _describe_pods(links: tuple[str, ...]) -> str:
    return (
        f"Weave Net still has pods on this host ({', '.join(links[:_MAX_NAMED])}): "
        "remove its DaemonSet, run its `weave reset`, and start these pods again"
    )


def refuse_changed_port(found: KernelState) -> None:
    """Raises Conflict if the data plane has another base port. Its pods would lose the network."""
    if any(link.group == TUNNEL_GROUP for link in found.links):
        return
    for device in found.intruders:
        if device.group == TUNNEL_GROUP and (name := re.fullmatch(r"vxlan6?-(\d+)", device.link)):
            raise Conflict(
                f"this node uses the base port {int(name[1]) - 1}, not {FOOTPRINT.port}: "
                "set WEAVE_BASE_PORT back. A change needs an uninstall or a reboot of all nodes"
            )


def _describe_missing(address: Prefix) -> Problem:
    bare = format_address(address.family, address.address)
    text = f"peers were told the address {bare} for this node, but no device here has it"
    return Problem("address-missing", text)


def _describe(universe: Prefix, route: HostRoute, own: Collection[Prefix]) -> str:
    where = f" by {route.link}" if route.link else ""
    text = f"Network {universe} overlaps with existing route {route.destination} on host{where}"
    if route.destination in own:
        text += "; packets of pods do not take it"
    elif universe.contains(route.destination):
        text += "; packets to pods with these addresses may go there"
    return text


def _describe_first(route: HostRoute) -> Problem:
    where = f" by {route.link}" if route.link else ""
    text = (
        f"a policy rule of the host sends packets of pods to route {route.destination}{where}; "
        f"give the rule a preference above {precedence.OWN_PREFERENCE}"
    )
    return Problem("rule-first", text, stops_pods=not route.is_selective)
