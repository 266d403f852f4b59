"""The TCP paths between this node and others."""

from __future__ import annotations

import asyncio
import enum
import itertools
import logging
import socket
from collections.abc import Iterable
from dataclasses import dataclass, replace

from weave_gossip.codec.handshake import decode_verdict, encode_verdict
from weave_gossip.core.messages import Refusal, RefusalCode
from weave_gossip.network.errors import LinkError, NoTcpPath
from weave_gossip.network.link.credentials import Credentials
from weave_gossip.network.link.dialler import reach
from weave_gossip.network.link.framing import (
    MAX_GREETING_BYTES,
    PlainStream,
    encode_message,
    read_message,
)
from weave_gossip.network.link.handshake import Greeted, Side, greet, step, tell
from weave_gossip.network.tcp_path.orders import Event, Order, Report, Tls
from weave_gossip.network.tcp_path.process import Process
from weave_gossip.network.tcp_path.proof import Members, check_proof, prove
from weave_model.errors import Absent, Invalid
from weave_model.footprint import FOOTPRINT
from weave_model.peer import PeerName
from weave_model.target import Target

log = logging.getLogger(__name__)

# WireGuard has one of these ports, and both while keys change.
WIREGUARD_PORTS = frozenset(FOOTPRINT.wireguard_ports)
_LOOPBACK = "127.0.0.1"
# A connection that has broken unnoticed stays for a few seconds, and both nodes may connect.
_MOST_FROM_HOST = 8
# A member can invent peers, and each path takes two UDP ports of this host.
_MOST_THROUGH_GATEWAYS = 2048
# Both nodes may have to start their process first. The router waits for 15 s.
_TLS_S = 12.0
# How long a dial gives way to a path that the peer is opening. Any process on its host can begin
# one and never finish it.
_GIVE_WAY_S = 1.0
_NO_SECRET = Refusal(
    RefusalCode.SECRET_MISSING,
    "only encrypted packets take TCP, and there is no secret",
)
_NO_TLS = Refusal(RefusalCode.TAMPERED, "this peer must use TLS")


class Udp(enum.Enum):
    """What the router's trials of the UDP ports of a peer have found."""

    UNKNOWN = enum.auto()
    OPEN = enum.auto()
    BLOCKED = enum.auto()


@dataclass(slots=True)
class TcpPath:
    """A path to a host. WireGuard of this node reaches it at `local_port` of the loopback device,
    and it leads to `port` of the host."""

    host: str
    port: int
    # The name in the certificate of the other node.
    certified: PeerName
    local_port: int = 0
    # UDP would carry its datagrams, too.
    is_udp_open: bool = False
    # The peer behind `host`, if that is a gateway. Several peers may have the same gateway.
    peer: PeerName | None = None
    # This node has dialled through a gateway: its own, or that of the peer.
    is_behind_nat: bool = False

    @property
    def end(self) -> PeerName | str:
        """What identifies the other node."""
        return self.peer or self.host

    def learn(self, udp: Udp) -> None:
        """Takes the result of trials. They never pass a gateway, so they say nothing about one.

        The copy of a handshake has another source port. So its answer may pass where no packet to
        WireGuard's own port does."""
        if udp is Udp.BLOCKED and not (self.peer or self.is_behind_nat):
            self.is_udp_open = False
        self.is_udp_open |= udp is Udp.OPEN


class TcpPaths:
    """Opens and accepts paths. A path ends when WireGuard does not use it any more."""

    def __init__(self, members: Members) -> None:
        """Only `members` may open a path to this node."""
        self._members = members
        self._paths: dict[int, TcpPath] = {}
        # Accepted paths before the end of their handshake. Each future is done with it.
        self._arriving: dict[asyncio.Future[None], TcpPath] = {}
        self._numbers = itertools.count(1)
        self._process = Process(self._on_event, self._paths.clear)

    async def find(
        self,
        side: Side | None,
        peer: PeerName,
        targets: Iterable[Target],
        port: int,
        udp: Udp = Udp.UNKNOWN,
    ) -> TcpPath:
        """The path to a peer with these addresses. If there is none, `side` opens one. A path ends
        here if UDP is open, which the caller may know first. Raises Absent, NoTcpPath, Invalid."""
        if port not in WIREGUARD_PORTS:
            raise Invalid(f"WireGuard has no port {port}")
        targets = list(targets)
        ends = {peer, *(target.host for target in targets)}
        arriving = [done for done, p in self._arriving.items() if p.port == port and p.end in ends]
        if arriving and side is not None:
            # WireGuard would alternate between two paths.
            await asyncio.wait(arriving, timeout=_GIVE_WAY_S)
        known = {n: p for n, p in self._paths.items() if p.port == port and p.end in ends}
        # A former node may have had the same address.
        known = {n: p for n, p in known.items() if p.certified == peer}
        for path in known.values():
            path.learn(udp)
        if any(path.is_udp_open for path in known.values()):
            # All of them end: WireGuard would follow the peer back to one that brings a packet.
            for number in known:
                self._process.end(number)
                del self._paths[number]
            return replace(known[max(known)], is_udp_open=True)
        if known:
            return known[max(known)]
        if side is None:
            raise Absent("there is no such connection")
        reasons = []
        for target in targets:
            try:
                return await self._dial(side, peer, target, port)
            except LinkError as error:
                reasons.append(f"{target}: {error}")
        raise NoTcpPath("; ".join(reasons) or "the peer has no address")

    async def accept(self, plain: PlainStream, side: Side, host: str, greeted: Greeted) -> None:
        """Accepts the path that `host` asks for. Raises LinkError after it has told the reason."""
        path = await self._judge(plain, side, host, greeted)
        if isinstance(path, Refusal):
            await tell(plain, encode_verdict(path))
            raise LinkError(path)
        plain.write(encode_message(encode_verdict(None)))
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._arriving[done] = path
        try:
            await self._add(plain, path, _credentials(side, greeted), outbound=False)
        finally:
            del self._arriving[done]
            done.set_result(None)
        log.info("<-[%s] TCP path for packets of pods accepted", host)

    async def close(self) -> None:
        """Ends all paths. Idempotent."""
        await self._process.close()

    async def _judge(
        self, plain: PlainStream, side: Side, host: str, greeted: Greeted
    ) -> TcpPath | Refusal:
        if greeted.agreement.key_id is None:
            return _NO_SECRET
        if greeted.datagram_port not in WIREGUARD_PORTS:
            reason = f"WireGuard has no port {greeted.datagram_port}"
            return Refusal(RefusalCode.MALFORMED, reason)
        peer = greeted.datagram_peer
        if peer is None or (member := self._members(peer)) is None:
            # Any host can choose the name, so it stays out of the log.
            return Refusal(RefusalCode.UNSPECIFIED, f"the peer at {host} is not known")
        if not greeted.datagram_tls:
            return _NO_TLS
        path = TcpPath(host, greeted.datagram_port, peer)
        if host not in member.hosts:
            if refusal := await check_proof(plain, side, greeted, member.key):
                return refusal
            path.peer = peer
        return self._limit(path) or path

    def _limit(self, path: TcpPath) -> Refusal | None:
        others = self._paths.values()
        if sum(each.end == path.end for each in others) >= _MOST_FROM_HOST:
            reason = f"this host already has {_MOST_FROM_HOST} such connections"
        elif path.peer and sum(bool(other.peer) for other in others) >= _MOST_THROUGH_GATEWAYS:
            reason = f"{_MOST_THROUGH_GATEWAYS} such connections already come through gateways"
        else:
            return None
        return Refusal(RefusalCode.LIMIT, reason)

    async def _dial(self, side: Side, peer: PeerName, target: Target, port: int) -> TcpPath:
        plain = await reach(target.host, target.port)
        try:
            greeted = await greet(plain, side, outbound=True, datagram_port=port)
            if greeted.agreement.key_id is None:
                raise LinkError(_NO_SECRET)
            refusal = await _read_verdict(plain)
            is_behind_nat = refusal is not None and refusal.code is RefusalCode.UNKNOWN_HOST
            if is_behind_nat:
                prove(plain, side, greeted, peer)
                refusal = await _read_verdict(plain)
            if refusal is not None:
                raise LinkError(refusal, told_by_peer=True)
            member = self._members(peer)
            is_behind_nat |= member is not None and target.host not in member.hosts
            path = TcpPath(target.host, port, peer, is_behind_nat=is_behind_nat)
            await self._add(plain, path, _credentials(side, greeted), outbound=True)
        except BaseException:
            plain.abort()
            raise
        log.info("->[%s] TCP path for packets of pods opened", target)
        return path

    async def _add(
        self, plain: PlainStream, path: TcpPath, own: Credentials, *, outbound: bool
    ) -> None:
        """Leaves the connection to the process, and gives the path its local port."""
        connection, began = await plain.give_away()
        tls = Tls(own.authority, own.chain, str(path.certified), outbound)
        order = Order(next(self._numbers), began, path.is_behind_nat, tls=tls)
        async with step("TLS", _TLS_S):
            with connection, socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as local:
                local.bind((_LOOPBACK, 0))
                local.connect((_LOOPBACK, path.port))
                path.local_port = local.getsockname()[1]
                await self._process.carry(order, connection, local)
        # Other handshakes may have ended in the meantime. They do not count before that, because
        # they need no certificate.
        if not outbound and (refusal := self._limit(path)):
            self._process.end(order.number)
            raise LinkError(refusal)
        self._paths[order.number] = path

    def _on_event(self, report: Report) -> None:
        path = self._paths.get(report.number)
        if path is None:
            return
        if report.event is Event.UDP_PASSES:
            path.is_udp_open = True
        elif report.event is Event.ENDED:
            why = f": {report.failure}" if report.failure else ""
            log.info("TCP path for packets of pods to %s has ended%s", path.host, why)
            del self._paths[report.number]


def _credentials(side: Side, greeted: Greeted) -> Credentials:
    assert greeted.agreement.key_id is not None
    return side.contexts[greeted.agreement.key_id].credentials


async def _read_verdict(plain: PlainStream) -> Refusal | None:
    try:
        async with step("answer"):
            return decode_verdict(await read_message(plain, MAX_GREETING_BYTES))
    except ValueError as error:
        raise LinkError(Refusal(RefusalCode.MALFORMED, f"malformed verdict: {error}")) from error
