"""Asks for the WireGuard devices, gives them their peers, and polls them for sessions."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

from weave_model.peer import PeerName
from weave_router.core.encryption import Mode, Stage
from weave_router.core.paths import own_encryption
from weave_router.core.paths.agenda import Visit
from weave_router.core.paths.claims import Claims
from weave_router.core.paths.decision import Decision
from weave_router.core.paths.effects import ArrangeDevices, FindTcpPath, FindWireGuard
from weave_router.core.paths.facts import Facts
from weave_router.core.paths.fallback_port import FallbackPort
from weave_router.core.paths.own_encryption import Device, Failure, OwnEncryption
from weave_router.core.paths.peer_stages import PeerStages
from weave_router.core.paths.port_trials import Datagram
from weave_router.core.paths.tcp_needs import Situation, TcpNeeds
from weave_router.core.planner.inputs import Options
from weave_router.core.planner.routes import blocks_by_owner
from weave_router.core.planner.underlay_search import Place
from weave_router.core.planner.wireguard import Found, Tunnel
from weave_router.core.rules.closed_ports import SPARE_PORT

# The kernel reports no handshake, so the devices are polled: during a change, and otherwise.
_BUSY_S, _IDLE_S = 1.0, 10.0
# Without devices, a large cluster decides less often without a reason.
_PER_PEER_S = 0.012
# Each question for WireGuard makes the kernel look for the module.
_ASK_S = 10.0
# How long after its port probe a peer may move WireGuard to the fallback port.
_MOVE_S = 4.0
# How long the node waits for the first sessions before it is ready without them.
_OPEN_S = 15.0


class DeviceRequests:
    """Owns the requests, the TCP paths and the awaited sessions. It writes what the devices answer
    into `OwnEncryption`, and only reads the parts that it is given."""

    def __init__(self, claims: Claims, stages: PeerStages, ports: FallbackPort) -> None:
        self.tcp = TcpNeeds()
        self.poll_at = inf
        # The first sessions were open, so new pods reach the other nodes.
        self.is_open = False
        self._claims, self._stages, self._ports = claims, stages, ports
        # The last request. None: it is due again, even if nothing has changed.
        self._request: ArrangeDevices | None = None
        self._is_arranging = False
        self._ask_at = self._busy_until = -inf
        self._open_at = inf
        # Peers whose first session is awaited, and those that should answer through WireGuard.
        self._awaited: set[PeerName] = set()
        self._silent: set[PeerName] = set()

    def ask_for_wireguard(self, own: OwnEncryption, now: float) -> list[FindWireGuard]:
        """Returns the question for WireGuard, if it is due."""
        if own.mode is Mode.OFF or own.has_wireguard or now < self._ask_at:
            return []
        self._ask_at = inf
        return [FindWireGuard()]

    def wireguard_found(self, own: OwnEncryption, now: float, *, is_there: bool) -> None:
        """Takes the answer to `ask_for_wireguard`."""
        own.has_wireguard, self._ask_at = is_there, now + _ASK_S

    def arrange(self, facts: Facts, own: OwnEncryption, applied: Decision) -> ArrangeDevices | None:
        """Returns the request for the devices, if it is new and they can take it."""
        options, exist = facts.options, own.names and own.names == applied.devices
        # Until the secrets are known, the peers keep their keys and this node publishes none.
        if self._is_arranging or not (exist and options) or own.secrets is None or own.lacks_secret:
            return None
        tunnels = {r: self._tunnels(facts, options, own, r) for r in own.progress.rounds}
        if (request := ArrangeDevices(tunnels)) == self._request:
            return None
        self._request, self._is_arranging = request, True
        return request

    def arranged(
        self,
        own: OwnEncryption,
        request: ArrangeDevices,
        found: Sequence[Found],
        error: str,
        now: float,
    ) -> dict[int, Device] | None:
        """Takes the answer to a request. Returns the devices, if the node can go on with them."""
        self._is_arranging, self.poll_at, before = False, inf, own.failure
        since = before.since if before else now
        own.failure = Failure([*request.tunnels][len(found)], error, since) if error else None
        if error and not before:
            return None
        if error and own.mode is Mode.OFF and own.is_pending:
            own.forget_keys()
        # After a while the node continues without the next device, if no peer uses it.
        if error and not (found and not own.moved and now - since >= own_encryption.PATIENCE_S):
            return None
        own.is_pending &= None in request.tunnels.values()
        return {
            round_: Device(each, {peer: t.key for peer, t in (given or {}).items()})
            for (round_, given), each in zip(request.tunnels.items(), found, strict=False)
        }

    def forget_request(self) -> None:
        """The next call of `arrange` returns a request, even if nothing has changed."""
        self._request = None

    def poll(self, now: float) -> ArrangeDevices | None:
        """Returns the last request again. None: there is none, or it is still open."""
        if self._request is None or self._is_arranging:
            return None
        self._is_arranging, self.poll_at = True, now + _IDLE_S
        return self._request

    def expect_move(self, own: OwnEncryption, question: Datagram, now: float) -> bool:
        """Polls often after a port probe, because the kernel does not tell when WireGuard follows
        the peer to the fallback port. Returns whether that begins now."""
        places = [each.found.places.values() for each in own.devices.values()]
        moved = Place(question.address.to_bytes(), SPARE_PORT)
        if question.port != SPARE_PORT or all(moved in each for each in places):
            return False
        before, self._busy_until = self._busy_until, now + _MOVE_S
        return now >= before

    def follow_sessions(self, visit: Visit, found: Situation) -> list[FindTcpPath]:
        """Polls often while a peer should answer and does not. Returns the questions for TCP."""
        facts, own, now, stages = visit.facts, visit.own, visit.now, self._stages
        visited = [(name, stages.peers[name].stage) for name in visit.peers]
        self._awaited = visit.others(self._awaited) | {
            name
            for name, at in visited
            if at.is_encrypted and name in facts.present and not own.has_session(name)
            if name not in facts.endpoints or facts.offer(name).key
        }
        silent = {name for name, at in visited if at is Stage.TRY or stages.is_silent(own, name)}
        self._silent = visit.others(self._silent) | silent
        if facts.knows_mesh:
            self._open_at = min(self._open_at, now + _OPEN_S)
            lacks_key = own.mode is not Mode.OFF and not own.lacks_secret and not own.key
            self.is_open |= not (self._awaited or lacks_key) or now >= self._open_at
        questions = self.tcp.ask(own, found, now)
        is_busy = self.tcp.is_busy or self._awaited or self._silent
        self.poll_at = min(self.poll_at, self.tcp.retry_at, now + _BUSY_S if is_busy else inf)
        return questions

    def schedule_poll(self, own: OwnEncryption, peers: int, now: float) -> None:
        """Sets the latest time of the next poll."""
        is_off = own.mode is Mode.OFF
        is_busy = own.progress.is_changing or (own.failure is not None and not is_off)
        is_busy |= bool(self._ports.choice.reopened) or now < self._busy_until
        idle_s = max(_IDLE_S, peers * _PER_PEER_S) if is_off else _IDLE_S
        self.poll_at = min(self.poll_at, now + (_BUSY_S if is_busy else idle_s))

    def _tunnels(
        self, facts: Facts, options: Options, own: OwnEncryption, round_: int
    ) -> dict[PeerName, Tunnel] | None:
        if facts.rings is None or not facts.knows_mesh:
            return None
        blocks, outside, made = blocks_by_owner(facts.rings), facts.outside(), {}
        for peer in facts.peers or ():
            name, offer = peer.name, facts.offer(peer.name)
            aim = self._ports.choice.blocked.get(name)
            if (key := offer.key_of(round_)) and (owned := self._claims.owned(options, peer)):
                made[name] = Tunnel(
                    key,
                    owned,
                    tuple(blocks.get(name, ())),
                    waits=options.name > name,
                    is_silent=self._stages.is_silent(own, name),
                    tcp=self.tcp.path(name, round_),
                    secret=own.secret_with(offer),
                    blocked=Place(aim.address.to_bytes(), aim.port) if aim else None,
                    outside=outside.get(name, ()),
                    is_behind_nat=peer.is_behind_nat,
                )
        return made
