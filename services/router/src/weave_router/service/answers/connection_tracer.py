"""Answers Router.TraceConnection and TraceTunnel, and traces connections of other nodes."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import socket
from collections.abc import AsyncIterator, Callable, Iterable, Iterator

from weave.router.v1 import inspection_pb2
from weave.router.v1 import router_pb2 as pb
from weave_model.attachment import AttachmentKey
from weave_model.errors import Absent, Conflict, Invalid, NotReady
from weave_router.core.attach.attachments import Attachments
from weave_router.core.rules import tunnel_trace
from weave_router.core.rules.packet_trace import Endpoint, Step, Verdict, names
from weave_router.core.rules.packet_way import End, Way, ways
from weave_router.kernel.firewall import device_chains
from weave_router.kernel.pods.entry import open_sandbox
from weave_router.kernel.pods.namespace import OpenedNamespace
from weave_router.kernel.probes.first_packets import Attempt, Protocol, Reply
from weave_router.kernel.probes.traced_connections import TracedConnections
from weave_router.service.answers.translator import read_endpoint
from weave_runtime.rpc.messages import read_address, read_key, write_address
from weave_runtime.tasks.cancelling import in_thread

_MAX_CHAINS = 100
# That of an IP packet.
_MAX_BYTES = 0xFFFF
# The other router may wait for its turn. Then a connection that does not succeed takes 1.5 s.
_WATCH_S = 3.0
# While tunnels are silent, the router's own search for the cause takes up to ten seconds.
_TUNNEL_TURN_S = 15.0
# Without a session, WireGuard sends a packet every five seconds.
_TUNNEL_LOOKS, _LOOK_S = 24, 0.25
_MAX_ADDRESSES = 64
_REPLIES = {
    Reply.ACCEPTED: pb.TraceConnectionResponse.REPLY_ACCEPTED,
    Reply.REFUSED: pb.TraceConnectionResponse.REPLY_REFUSED,
    Reply.SILENT: pb.TraceConnectionResponse.REPLY_SILENT,
    Reply.UNREACHABLE: pb.TraceConnectionResponse.REPLY_UNREACHABLE,
    Reply.NO_PORT: pb.TraceConnectionResponse.REPLY_NO_PORT,
}
_ENDS = {
    End.LEFT: pb.TracedPacket.END_LEFT,
    End.ARRIVED: pb.TracedPacket.END_ARRIVED,
    End.DROPPED: pb.TracedPacket.END_DROPPED,
    End.UNROUTED: pb.TracedPacket.END_UNROUTED,
    End.LOST: pb.TracedPacket.END_LOST,
}
# The sandbox has no route or no address for this, or another program uses the port.
_IMPOSSIBLE = (
    errno.EADDRNOTAVAIL,
    errno.EADDRINUSE,
    errno.ENETUNREACH,
    errno.EHOSTUNREACH,
    errno.EINVAL,
    errno.EACCES,
    errno.ENODEV,
)


class ConnectionTracer:
    """Lets the kernel trace single connections. Belongs to one event loop."""

    def __init__(
        self,
        attachments: Attachments,
        turn: Callable[..., contextlib.AbstractAsyncContextManager[object]],
        connections: TracedConnections,
    ) -> None:
        """`turn` waits until no other trace runs, see `ProbePlace.turn`."""
        self._attachments = attachments
        self._turn = turn
        self._connections = connections

    async def trace(self, request: pb.TraceConnectionRequest) -> pb.TraceConnectionResponse:
        """See the proto. Raises DomainError."""
        protocol = _read_protocol(request.protocol)
        attempt = Attempt(
            protocol,
            _read_endpoint(protocol, request.address, request.port),
            request.source_port,
            request.withheld,
            min(request.size, _MAX_BYTES),
            request.interface,
        )
        key = read_key(request.key) if request.HasField("key") else None

        def connect() -> pb.TraceConnectionResponse:
            with self._sandbox(key) as sandbox:
                reply, steps = self._begin(sandbox, attempt)
            record = self._attachments.get(key) if key else None
            sent, answer = self._write(steps, record.link if record else "")
            return pb.TraceConnectionResponse(reply=_REPLIES[reply], sent=sent, answer=answer)

        async with self._turn():
            return await in_thread(connect)

    async def watch(
        self, question: inspection_pb2.InspectionQuestion
    ) -> AsyncIterator[inspection_pb2.InspectionAnswer]:
        """Traces a connection that another node begins. See the proto. Raises DomainError."""
        ports = question.traced
        protocol = _read_protocol(ports.protocol)
        source = read_endpoint(question.other, ports.source_port)
        target = _read_endpoint(protocol, question.address, ports.port)
        if source[0].family is not target[0].family:
            raise Invalid(f"{question.other} and {question.address} are of different families")
        async with self._turn():
            trace = await in_thread(lambda: self._connections.watch(protocol, source, target))
            try:
                yield inspection_pb2.InspectionAnswer(tracing=True)
                await asyncio.sleep(_WATCH_S)
            finally:
                steps = trace.steps()
            sent, answer = await in_thread(lambda: self._write(steps))
        yield inspection_pb2.InspectionAnswer(sent=sent, answer=answer)

    async def trace_tunnel(self, request: pb.TraceTunnelRequest) -> pb.TraceTunnelResponse:
        """See the proto. Raises DomainError."""
        if not 0 < len(request.addresses) <= _MAX_ADDRESSES:
            raise Invalid(f"addresses: use 1 to {_MAX_ADDRESSES}")
        addresses = {read_address(each, "addresses") for each in request.addresses}
        steps: list[Step] = []

        def stopped() -> list[Way | None]:
            return [tunnel_trace.stopped(steps, hook) for hook in tunnel_trace.HOOKS]

        async with self._turn(_TUNNEL_TURN_S):
            trace = await in_thread(lambda: self._connections.watch_tunnels(addresses))
            try:
                for _ in range(_TUNNEL_LOOKS):
                    await asyncio.sleep(_LOOK_S)
                    steps += trace.take()
                    if any(map(tunnel_trace.is_decisive, stopped())):
                        break
            finally:
                steps += trace.steps()
        incoming, outgoing = await in_thread(
            lambda: [self._packet(way) if way else None for way in stopped()]
        )
        return pb.TraceTunnelResponse(incoming=incoming, outgoing=outgoing)

    @contextlib.contextmanager
    def _sandbox(self, key: AttachmentKey | None) -> Iterator[OpenedNamespace | None]:
        """The sandbox that begins the connection. None: the node itself begins it."""
        if key is None:
            yield None
            return
        record = self._attachments.get(key)
        if record is None:
            raise Absent(f"{key} is not attached")
        if record.identity is None:
            # The path may lead to another namespace, even to that of the node.
            raise NotReady(f"the sandbox of {key} is not identified yet")
        with open_sandbox(record.attachment.netns_path, record.identity) as sandbox:
            yield sandbox

    def _begin(self, sandbox: OpenedNamespace | None, attempt: Attempt) -> tuple[Reply, list[Step]]:
        try:
            return self._connections.begin(sandbox, attempt)
        except OSError as error:
            if error.errno not in _IMPOSSIBLE:
                raise
            text = (
                f"the sandbox cannot send to {write_address(attempt.target[0])}: {error.strerror}"
            )
            raise Conflict(text) from error

    def _write(
        self, steps: Iterable[Step], device: str = ""
    ) -> tuple[pb.TracedPacket, pb.TracedPacket | None]:
        """The first packet, which should come by `device`, and the first answer."""
        way, back = ways(steps)
        sent = self._packet(way) if way else pb.TracedPacket(interface=device)
        if back is None and sent.interface:
            sent.unseen_chains.extend(device_chains.chains_of(sent.interface))
        return sent, self._packet(back) if back else None

    def _packet(self, way: Way) -> pb.TracedPacket:
        address, port = way.destination or (None, 0)
        return pb.TracedPacket(
            chains=map(self._chain, way.steps[-_MAX_CHAINS:]),
            end=_ENDS[way.end],
            interface=_name(way.leaves_by),
            source=write_address(way.source) if way.source else "",
            destination=write_address(address) if address else "",
            port=port,
        )

    def _chain(self, step: Step) -> pb.TracedPacket.Chain:
        is_dropping = step.verdict is Verdict.DROP
        return pb.TracedPacket.Chain(
            name=names([step.chain]),
            verdict="" if step.verdict is Verdict.OTHER else step.verdict.value,
            rule=self._connections.rule(step) if is_dropping and step.rule else "",
        )


def _read_protocol(name: str) -> Protocol:
    """Raises Invalid."""
    try:
        return Protocol(name)
    except ValueError as error:
        raise Invalid(f"protocol {name!r}: use TCP, UDP or ICMP") from error


def _read_endpoint(protocol: Protocol, address: str, port: int) -> Endpoint:
    """Raises Invalid."""
    if protocol is Protocol.ICMP:
        return read_address(address, "address"), 0
    return read_endpoint(address, port)


def _name(device: int) -> str:
    """Empty: there is no such device."""
    with contextlib.suppress(OSError):
        return socket.if_indextoname(device)
    return ""
