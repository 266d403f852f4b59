"""The TCP paths between this node and others."""

from __future__ import annotations

import itertools
import logging
import socket
from collections.abc import Container, Iterable
from dataclasses import dataclass, replace

from weave_gossip.codec.handshake import decode_verdict, encode_verdict
from weave_gossip.core.messages import Refusal, RefusalCode
from weave_gossip.errors import LinkError, NoTcpPath
from weave_gossip.link.dialler import reach
from weave_gossip.link.framing import (
    MAX_GREETING_BYTES,
    PlainStream,
    encode_message,
    network_refusal,
    read_message,
)
from weave_gossip.link.handshake import Greeted, Side, greet, step, tell
from weave_gossip.tcp_path.orders import Event
from weave_gossip.tcp_path.process import Process
from weave_model.errors import Absent, Invalid
from weave_model.target import Target

log = logging.getLogger(__name__)

# WireGuard has one of these ports, and both while keys change.
WIREGUARD_PORTS = frozenset({6785, 6786})
_LOOPBACK = "127.0.0.1"
# A connection that has broken unnoticed stays for a few seconds, and both nodes may connect.
_MOST_FROM_HOST = 8
_NO_SECRET = Refusal(
    RefusalCode.SECRET_MISSING,
    "only encrypted packets take TCP, and there is no secret",
)


@dataclass(slots=True)
class TcpPath:
    """A path to a host. WireGuard of this node reaches it at `local_port` of the loopback device,
    and it leads to `port` of the host."""

    host: str
    port: int
    local_port: int
    # UDP would carry its datagrams, too.
    is_udp_open: bool = False


class TcpPaths:
    """Opens and accepts paths. A path ends when WireGuard does not use it any more."""

    def __init__(self, known_hosts: Container[str]) -> None:
        """Only `known_hosts` may open a path to this node."""
        self._known_hosts = known_hosts
        self._paths: dict[int, TcpPath] = {}
        self._numbers = itertools.count(1)
        self._process = Process(self._on_event, self._paths.clear)

    async def find(
        self, side: Side | None, targets: Iterable[Target], port: int, *, is_udp_open: bool = False
    ) -> TcpPath:
        """The path to one of these addresses. If there is none, `side` opens one. A path ends here
        if UDP is open, which the caller may know first. Raises Absent, NoTcpPath, Invalid."""
        if port not in WIREGUARD_PORTS:
            raise Invalid(f"WireGuard has no port {port}")
        targets = list(targets)
        hosts = {target.host for target in targets}
        known = {n: p for n, p in self._paths.items() if p.port == port and p.host in hosts}
        if known and (is_udp_open or any(path.is_udp_open for path in known.values())):
            # All of them end: WireGuard would follow the peer back to one that brings a packet.
            for number in known:
                self._process.end(number)
                del self._paths[number]
            return replace(known[max(known)], is_udp_open=True)
        if known:
            return known[max(known)]
        if side is None:
            raise Absent("there is no such connection")
        reason = "the peer has no address"
        for target in targets:
            try:
                return await self._dial(side, target, port)
            except LinkError as error:
                reason = f"{target}: {error}"
        raise NoTcpPath(reason)

    async def accept(self, plain: PlainStream, host: str, greeted: Greeted) -> None:
        """Accepts the path that `host` asks for. Raises LinkError after it has told the reason."""
        refusal = self._judge(host, greeted)
        if refusal is not None:
            await tell(plain, encode_verdict(refusal))
            raise LinkError(refusal)
        plain.write(encode_message(encode_verdict(None)))
        await self._add(plain, host, greeted.datagram_port)
        log.info("<-[%s] TCP path for packets of pods accepted", host)

    async def close(self) -> None:
        """Ends all paths. Idempotent."""
        await self._process.close()

    def _judge(self, host: str, greeted: Greeted) -> Refusal | None:
        if greeted.agreement.key_id is None:
            return _NO_SECRET
        if greeted.datagram_port not in WIREGUARD_PORTS:
            reason = f"WireGuard has no port {greeted.datagram_port}"
            return Refusal(RefusalCode.MALFORMED, reason)
        if host not in self._known_hosts:
            return Refusal(RefusalCode.UNSPECIFIED, f"no peer is known to have the address {host}")
        if sum(path.host == host for path in self._paths.values()) >= _MOST_FROM_HOST:
            return Refusal(
                RefusalCode.LIMIT, f"this host already has {_MOST_FROM_HOST} such connections"
            )
        return None

    async def _dial(self, side: Side, target: Target, port: int) -> TcpPath:
        plain = await reach(target.host, target.port)
        try:
            greeted = await greet(plain, side, outbound=True, datagram_port=port)
            if greeted.agreement.key_id is None:
                raise LinkError(_NO_SECRET)
            async with step("answer"):
                await _read_verdict(plain)
            path = await self._add(plain, target.host, port)
        except BaseException:
            plain.abort()
            raise
        log.info("->[%s] TCP path for packets of pods opened", target)
        return path

    async def _add(self, plain: PlainStream, host: str, port: int) -> TcpPath:
        """Leaves the connection to the process."""
        connection, began = await plain.give_away()
        local = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        try:
            local.bind((_LOOPBACK, 0))
            local.connect((_LOOPBACK, port))
            path = TcpPath(host, port, local.getsockname()[1])
            number = next(self._numbers)
            await self._process.carry(number, began, connection, local)
        except OSError as error:
            raise LinkError(network_refusal(error)) from error
        finally:
            connection.close()
            local.close()
        self._paths[number] = path
        return path

    def _on_event(self, number: int, event: Event) -> None:
        path = self._paths.get(number)
        if path is None:
            return
        if event is Event.UDP_PASSES:
            path.is_udp_open = True
        else:
            log.info("TCP path for packets of pods to %s has ended", path.host)
            del self._paths[number]


async def _read_verdict(plain: PlainStream) -> None:
    try:
        refusal = decode_verdict(await read_message(plain, MAX_GREETING_BYTES))
    except ValueError as error:
        raise LinkError(Refusal(RefusalCode.MALFORMED, f"malformed verdict: {error}")) from error
    if refusal is not None:
        raise LinkError(refusal, told_by_peer=True)
