"""Reports if no tunnel or no mesh link works on this node, and what blocks them."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from weave_model import nat_remedies
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, format_address
from weave_router.checks import filter_check
from weave_router.checks.probe_place import Bench
from weave_router.core import naming
from weave_router.core.encryption import Stage
from weave_router.core.paths.liveness import State
from weave_router.core.paths.tunnel_health import PATIENCE_S, Standing, TunnelHealth
from weave_router.core.planner.peer_path import Cause
from weave_router.core.rules import ruleset
from weave_router.core.rules.closed_ports import MESH_PORT, TUNNEL_PORT, wireguard_port
from weave_router.core.rules.expressions import ECHO, PROBES
from weave_router.core.rules.packet_trace import Journey, Place, culprit, names
from weave_router.core.rules.spare_port import IS_NO_TRIAL
from weave_router.kernel.firewall.nftables import NftablesError
from weave_router.node.node import Node
from weave_router.node.problems import Problem
from weave_runtime.tasks.backoff import Backoff
from weave_runtime.tasks.cancelling import in_thread
from weave_runtime.tasks.waits import is_set_within

# Silent peers are probed every three seconds, and they probe this node as often.
LISTEN_S = 4.0
# Without a session, WireGuard sends a packet every five seconds.
LISTEN_ENCRYPTED_S = 6.0
# The pause between two traces of packets.
PAUSE_S = 30.0
# Other nodes dial a node that they cannot reach less and less often.
LISTEN_ALONE_S = 15.0
PAUSE_ALONE_S = 15.0
MAX_PAUSE_ALONE_S = 600.0
# The same rules apply to the probes of all peers.
_MAX_ENDS = 32
_MAX_NAMED = 4
_BEHIND_NAT = (
    f"no peer answers through the tunnel: {Cause.NAT_UNENCRYPTED.value}, which needs encryption=on"
)
# These packets have an underlay address as source, so a strict reverse path filter drops them.
_DECRYPTED = f'iifname "{naming.wireguard(0)}*" meta nfproto ipv6 udp dport {TUNNEL_PORT}'

log = logging.getLogger(__name__)


class TunnelCheck:
    """Reports problems of the node's tunnels and mesh links as a whole.
    Belongs to one event loop."""

    def __init__(
        self, node: Node, bench: Bench, *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._node = node
        self._bench = bench
        self._clock = clock
        self._health: TunnelHealth | None = None
        self._listened_at = -PAUSE_S
        self._problem: Problem | None = None
        self._pause_alone = Backoff(PAUSE_ALONE_S, MAX_PAUSE_ALONE_S)
        self._alone_since = clock()
        self._reached_at = clock()

    async def look(self, *, at_once: bool = False) -> bool:
        """Reports what is wrong with the tunnels. False: the first answers are still missing.

        `at_once`: rules have changed, so the cause is searched again.
        """
        node, paths = self._node, self._node.paths.snapshot()
        if self._health is None:
            self._health = TunnelHealth(had_peers=node.data_path.inherits)
        held = (p for p, path in paths.wanted.paths.items() if path.stage is Stage.HOLD)
        probed = node.mesh.present.difference(held)
        seen = {p: v.state for p, v in paths.verdicts.items() if p in probed}
        working = [state for peer, state in seen.items() if peer in node.mesh.endpoints]
        # The mesh has these peers, but their first probe is still to come.
        unprobed = [State.DOWN for _ in probed - seen.keys() - {node.own.name}]
        standing = self._health.judge([*seen.values(), *unprobed], working, self._clock())
        is_silent, is_unreached = standing is Standing.SILENT, self._is_unreached()
        if not is_silent and node.data_path.stop_probes(""):
            node.on_change()
        if not is_silent and not is_unreached:
            self._problem, self._listened_at = None, -PAUSE_S
        elif at_once or self._clock() - self._listened_at >= PAUSE_S:
            filtered = await self._filtered() if is_unreached else None
            self._problem = filtered or (await self._cause() if is_silent else None)
            self._listened_at = self._clock()
        problem = self._problem
        if problem and is_silent and self._lacks_encryption(seen):
            problem = replace(problem, text=_BEHIND_NAT, remedy=nat_remedies.ENCRYPT)
        node.problems.tell("tunnels", [problem] if problem else [])
        return standing is not Standing.AWAITED

    def _lacks_encryption(self, peers: Iterable[PeerName]) -> bool:
        """Whether the tunnels to all these peers fail because plain VXLAN does not pass NAT."""
        paths = self._node.peer_paths()
        return {paths[p].health.cause for p in peers if p in paths} == {Cause.NAT_UNENCRYPTED}

    def _is_unreached(self) -> bool:
        """Whether all peers with an encrypted IPv6 tunnel have long said that they get no answer.

        The node's own probes cannot show that, because their answers come without VXLAN.
        """
        now = self._clock()
        said = self._reports(
            peer
            for peer, path in self._node.paths.snapshot().applied.paths.items()
            if path.wireguard and path.hop and path.hop.address.family is Family.IPV6
        )
        if not said or any(said):
            self._reached_at = now
        return now - self._reached_at >= PATIENCE_S

    def _reports(self, peers: Iterable[PeerName]) -> list[bool]:
        """For each of these peers that publishes it, whether its probes reach this node."""
        mesh, own = self._node.mesh, self._node.own.name
        return [
            mesh.reaches[peer].mtu_to(own, 1) > 0
            for peer in peers
            if own and peer != own and peer in mesh.present and peer in mesh.reaches
        ]

    async def _filtered(self) -> Problem | None:
        journeys = await self._watch([_DECRYPTED], LISTEN_ENCRYPTED_S, asyncio.Event())
        if not (chains := refusing_probes(journeys)):
            return None
        text = f"chain {chains} refuses the decrypted packets of other nodes"
        if " ".join(filter_check.CHAIN) in chains:
            text += f"; {filter_check.ADVICE}"
        is_reached = any(self._reports(self._node.mesh.present))
        return Problem("tunnel-blocked", text, stops_pods=not is_reached)

    async def _cause(self) -> Problem:
        ports = outer_ports(self._node)
        matches = [f"udp dport {port} {IS_NO_TRIAL}" for port in ports]
        seconds = LISTEN_S if ports == [TUNNEL_PORT] else LISTEN_ENCRYPTED_S
        around = await self._watch(matches, seconds, asyncio.Event())
        if all(culprit(journey) is None for journey in around):
            # Nothing here refuses the tunnel packets. The packets inside meet other rules.
            inside = await self._watch(self._probes(), LISTEN_S, asyncio.Event())
            chains = refusing_probes(inside)
            if self._node.data_path.stop_probes(chains):
                self._node.on_change()
            if chains:
                return _untested(chains)
        return explain(around, ports, tried_addresses(self._node))

    def _probes(self) -> list[str]:
        """Matches for the probes inside tunnels."""
        ends = [path.probe[1] for path in self._node.peer_paths().values() if path.probe]
        bare = [format_address(a.family, a.address) for a in ends if a.family is Family.IPV4]
        named = ", ".join(bare[:_MAX_ENDS])
        by_ipv4 = [f"ip {end} {{ {named} }} {ECHO}" for end in ("saddr", "daddr") if named]
        return [PROBES, *by_ipv4]

    async def look_for_callers(self, wake: asyncio.Event) -> None:
        """Reports whether a firewall keeps this node alone in the mesh. Ends
        early when `wake` is set."""
        now = self._clock()
        if self._node.mesh.present - {self._node.own.name}:
            self._alone_since = now
            self._pause_alone.reset()
            self._node.problems.tell("mesh port", [])
        elif now - self._alone_since >= self._pause_alone.wait_s:
            syn = f"tcp dport {MESH_PORT} tcp flags & (syn | ack) == syn"
            journeys = await self._watch([syn], LISTEN_ALONE_S, wake)
            callers = [journey for journey in journeys if journey.origin is Place.PREROUTING]
            if callers:
                self._node.problems.tell("mesh port", explain_callers(callers))
            self._alone_since = self._clock()
            self._pause_alone.next_s()

    async def _watch(
        self, matches: Iterable[str], seconds: float, wake: asyncio.Event
    ) -> list[Journey]:
        try:
            trace = await in_thread(lambda: self._bench.watch(matches))
            try:
                await is_set_within(wake, seconds)
            finally:
                journeys = trace.end()
        except (NftablesError, OSError) as error:
            log.debug("cannot trace", extra={"reason": str(error)})
            return []
        return journeys


def outer_ports(node: Node) -> list[int]:
    """The UDP ports that the packets of tunnels use between the nodes."""
    paths = node.paths.snapshot()
    encrypted = {path.stage.is_encrypted for path in paths.applied.paths.values()}
    ports = [] if encrypted == {True} else [TUNNEL_PORT]
    if any(encrypted):
        ports += sorted(map(wireguard_port, paths.progress.rounds))
    return ports


def tried_addresses(node: Node) -> list[str]:
    """Where the packets of tunnels to the present peers go, in turn."""
    paths, outside, tried = node.peer_paths(), node.paths.snapshot().facts.outside(), list[Prefix]()
    for peer in node.others:
        if peer.name in node.mesh.present and (path := paths.get(peer.name)):
            tried += (
                (*peer.underlay, *outside.get(peer.name, ())) if path.wireguard else peer.underlay
            )
    return [format_address(each.family, each.address) for each in tried]


def explain(
    journeys: Iterable[Journey], ports: Sequence[int] = (TUNNEL_PORT,), tried: Sequence[str] = ()
) -> Problem:
    """The reason why no peer answers, from the way of the tunnel packets to these UDP ports.

    If packets of peers arrive, the fault is not on this node, and the node stays ready.
    """
    silence = "no peer answers through the tunnel"
    tunnel = f"UDP {' and '.join(map(str, ports))}"
    incoming = [journey for journey in journeys if journey.origin is Place.PREROUTING]
    outgoing = [journey for journey in journeys if journey.origin is Place.OUTPUT]
    strangers = {j.source for j in incoming if _is_ours(j) and j.source is not None}
    if strangers:
        sources = ", ".join(format_address(s.family, s.address) for s in sorted(strangers))
        text = f"{silence}: packets come from {sources}, which no peer names as its address"
        return Problem("tunnel-source", text, stops_pods=True)
    for some, words in ((incoming, "from"), (outgoing, "to")):
        chains = {chain for journey in some if (chain := culprit(journey)) is not None}
        if chains:
            text = f"{silence}: chain {names(chains)} refuses {tunnel} {words} other nodes"
            return Problem("tunnel-blocked", text, stops_pods=True)
    if any(journey.left for journey in incoming):
        text = (
            f"{silence}, though their packets arrive here: the peers refuse {tunnel}, or ICMP "
            "inside the tunnels"
        )
        return Problem("tunnel-silent", text)
    text = f"{silence}, and no packet from a peer arrives here: {tunnel} is blocked on the way"
    if tried:
        more = " and others" if len(tried) > _MAX_NAMED else ""
        text += (
            f", or these addresses do not lead to the peers: {', '.join(tried[:_MAX_NAMED])}{more}"
        )
    return Problem("tunnel-blocked", text, stops_pods=True)


def refusing_probes(journeys: Iterable[Journey]) -> str:
    """The chains of the host that refuse the probes inside tunnels. Empty: there are none."""
    refused = [journey for journey in journeys if not _is_ours(journey)]
    return names({chain for journey in refused if (chain := culprit(journey)) is not None})


def _untested(chains: str) -> Problem:
    """Packets of pods are forwarded and do not meet these chains, so the node stays ready."""
    text = (
        f"cannot test the tunnels: chain {chains} refuses ICMP between "
        "their ends, which the router uses for its probes"
    )
    return Problem("probes-blocked", text)


def explain_callers(journeys: Iterable[Journey]) -> list[Problem]:
    """The problem if a chain stops other nodes on their way to gossip. Empty: there is none."""
    chains = {chain for journey in journeys if (chain := culprit(journey)) is not None}
    if not chains:
        return []
    text = f"chain {names(chains)} refuses TCP {MESH_PORT}, which other nodes need to join the mesh"
    return [Problem("mesh-blocked", text)]


def _is_ours(journey: Journey) -> bool:
    """Whether our own guard dropped it."""
    chain = journey.dropped_by
    return chain is not None and f"{chain.family} {chain.table}" == ruleset.TABLE
