"""Tries the UDP ports of peers that lose probes, or take the spare port or TCP. Chooses the port.

It sends nothing while all peers answer at the usual port.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable, Iterable, Mapping
from typing import Protocol

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.encryption import Stage
from weave_router.core.paths.liveness import State
from weave_router.core.paths.port_choice import PortChooser, Way
from weave_router.core.paths.port_trials import Aim, Datagram, PortTrials
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner import tunnels
from weave_router.core.planner.inputs import Peer
from weave_router.core.planner.underlay_search import Place
from weave_router.core.rules.closed_ports import SPARE_PORT, TUNNEL_PORT, wireguard_port
from weave_router.node.node import Node
from weave_router.paths.path_finder import log_changes
from weave_router.paths.path_status import udp_port
from weave_router.problems import Problem, Problems
from weave_runtime.waits import is_set_within

# Rounds that are due within this time are sent together.
_QUANTUM_S = 0.1
# How often the end of a return of WireGuard is looked for.
_RETURNING_S = 0.5
# How often the router tries to bind the spare port.
_BIND_S = 2.0

log = logging.getLogger(__name__)


class Wire(Protocol):
    """See `kernel.probes.trial_socket.TrialSocket`."""

    def fileno(self) -> int: ...

    def send(self, datagram: Datagram, source: Prefix | None) -> None: ...

    def received(self) -> Iterable[Datagram]: ...

    def close(self) -> None: ...


async def bound(bind: Callable[[], Wire], problems: Problems) -> Wire:
    """Calls `bind` until it raises no OSError. The error is a problem of the node so long."""
    while True:
        try:
            wire = bind()
        except OSError as error:
            text = (
                f"cannot find a way around blocked ports: UDP {SPARE_PORT}: {error}; end the "
                f"program that has this port, the router tries again every {_BIND_S:g} s"
            )
            problems.tell("ports", [Problem("ports-not-tried", text)])
            await asyncio.sleep(_BIND_S)
        else:
            problems.tell("ports", [])
            return wire


class PortFinder:
    """Keeps `node.paths.ports.choice`, and answers trials of peers. Belongs to one event loop."""

    def __init__(
        self, node: Node, wire: Wire, on_chosen: Callable[[], None], on_asked: Callable[[], None]
    ) -> None:
        """`on_chosen` is called when the choice has changed, and `on_asked` when a peer may soon
        move WireGuard to the spare port."""
        self._node = node
        self._wire = wire
        self._on_chosen = on_chosen
        self._on_asked = on_asked
        # Tokens must be unpredictable, so that no other host can answer for a peer.
        self._trials = PortTrials(random.SystemRandom())
        self._chooser = PortChooser()
        self._wake = asyncio.Event()
        self._ways: Mapping[PeerName, Way] = {}
        # The peers whose packets took the spare port at the last look.
        self._logged: set[PeerName] = set()

    def refresh(self) -> None:
        """Takes changed facts of the node. Idempotent; never blocks."""
        self._wake.set()

    async def run(self) -> None:
        """Tries and answers forever. Closes the socket at the end."""
        loop = asyncio.get_running_loop()
        loop.add_reader(self._wire.fileno(), self._hear)
        try:
            while True:
                if self._wake.is_set():
                    self._wake.clear()
                    self._aim(loop.time())
                self._step(loop.time())
                await asyncio.sleep(_QUANTUM_S)
                await is_set_within(self._wake, self._pause_s(loop.time()))
        finally:
            loop.remove_reader(self._wire.fileno())
            self._wire.close()

    def _pause_s(self, now: float) -> float | None:
        next_at = self._trials.next_at()
        pauses = [] if next_at is None else [max(0.0, next_at - now)]
        if self._node.paths.ports.choice.reopened:
            pauses.append(_RETURNING_S)
        return min(pauses, default=None)

    def _aim(self, now: float) -> None:
        node = self._node
        peers = [] if node.lacks() else node.others
        on_spare = {peer.name for peer in peers if udp_port(node, peer.name) == SPARE_PORT}
        ways = ((peer.name, _way(node, peer, is_on_spare=peer.name in on_spare)) for peer in peers)
        self._ways = {name: way for name, way in ways if way is not None}
        self._trials.follow({name: way.aim for name, way in self._ways.items()}, now)
        self._log(on_spare, {peer.name for peer in peers})

    def _step(self, now: float) -> None:
        node = self._node
        # Answers that wait in the socket are not lost, however late this process is.
        self._hear()
        for question in self._trials.due(now):
            self._send(question)
        ports = node.paths.ports
        spare = ports.choice.spare
        if node.mesh.peers is not None and spare:
            spare &= {peer.name for peer in node.others if not _lacks_spare_port(node, peer.name)}
        if ports.choose(self._chooser.choose(self._ways, self._trials.findings(), spare, now)):
            self._wake.set()
            self._on_chosen()

    def _hear(self) -> None:
        for datagram in self._wire.received():
            if datagram.is_answer:
                self._trials.answered(datagram)
                continue
            self._send(datagram._replace(is_answer=True))
            spare = Place(datagram.address.to_bytes(), SPARE_PORT)
            places = self._node.paths.ports.places
            if datagram.port == SPARE_PORT and places and spare not in places.values():
                self._on_asked()

    def _send(self, datagram: Datagram) -> None:
        if self._node.lacks():
            return
        source = tunnels.source(self._node.options(), datagram.address.family)
        try:
            self._wire.send(datagram, source)
        except OSError as error:
            log.debug("could not try a port", extra={"port": datagram.port, "reason": str(error)})

    def _log(self, on_spare: set[PeerName], known: set[PeerName]) -> None:
        """WireGuard changes the port of a silent peer all the time, so only working paths count."""
        node = self._node
        changes = {
            peer: f"using UDP {udp_port(node, peer)}"
            for peer in (on_spare ^ self._logged) & known
            if node.paths.verdicts.get(peer, Verdict()).state is State.UP and udp_port(node, peer)
        }
        self._logged = (self._logged & known) ^ changes.keys()
        log_changes(node, changes)


def _lacks_spare_port(node: Node, peer: PeerName) -> bool:
    """A peer without a document may have it: gossip may have lost its state."""
    endpoint = node.mesh.endpoints.get(peer)
    return endpoint is not None and not endpoint.has_spare_port


def _way(node: Node, peer: Peer, *, is_on_spare: bool) -> Way | None:
    """None: the peer needs no trial, or it cannot have one."""
    verdict = node.paths.verdicts.get(peer.name, Verdict())
    is_down = verdict.state is State.DOWN
    is_suspect = (is_down or verdict.is_in_doubt) and peer.name in node.mesh.present
    is_by_tcp = node.encryption.tcp.takes(peer.name) and peer.name in node.mesh.present
    if not (is_on_spare or is_suspect or is_by_tcp) or _lacks_spare_port(node, peer.name):
        return None
    stage = node.encryption.stage(peer.name)
    if stage in (Stage.TRUSTED, Stage.HOLD):
        # A trusted pair is encrypted again if its port is blocked.
        return None
    if not stage.is_encrypted:
        end = tunnels.tunnel_to(node.options(), peer)
        return Way(Aim(end[1], TUNNEL_PORT), is_on_spare, is_down) if end else None
    place, keys = node.paths.ports.places.get(peer.name), node.encryption.keys
    port = wireguard_port(keys.round + (peer.name in keys.moved))
    if is_by_tcp:
        # Each device has its own TCP path, and only the port of one would be tried.
        end = None if keys.is_changing else tunnels.tunnel_to(node.options(), peer)
        return Way(Aim(end[1], port), False, is_down, is_by_tcp=True) if end else None
    # Behind NAT, the place has another address than the peer.
    address = next((a for a in peer.underlay if place and a.to_bytes() == place.address), None)
    if address is None or (is_down and not is_suspect):
        return None
    # A return would move both devices, and only the port of one is tried.
    return Way(Aim(address, port), is_on_spare and not keys.is_changing, is_down)
