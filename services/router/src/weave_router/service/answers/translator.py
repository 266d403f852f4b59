"""Answers Router.Translate."""

from __future__ import annotations

import socket
from typing import Protocol

from weave.router.v1 import router_pb2 as pb
from weave_model.errors import Invalid, NotReady
from weave_router.checks.probe_place import ProbePlace
from weave_router.core.rules.packet_trace import Endpoint, Step, names
from weave_router.core.rules.translation import Translation, translation
from weave_router.core.state import Accept
from weave_runtime.rpc.messages import read_address, write_address
from weave_runtime.tasks.cancelling import in_thread

_KINDS = {"TCP": socket.SOCK_STREAM, "UDP": socket.SOCK_DGRAM}
_MAX_PORT = 0xFFFF
# On a busy machine the packet can be late for its trace.
_TRIES = 3


class Caller(Protocol):
    """A pod that begins connections, see `kernel.probes.probe_pods.ProbePods`."""

    def begin(self, kind: socket.SocketKind, target: Endpoint) -> list[Step]: ...


class Translator:
    """Lets the kernel translate test packets. Belongs to one event loop."""

    def __init__(self, place: ProbePlace, caller: Caller) -> None:
        self._place = place
        self._caller = caller

    async def translate(self, request: pb.TranslateRequest) -> pb.TranslateResponse:
        """See the proto. Raises Invalid, NotReady."""
        target = read_endpoint(request.address, request.port)
        found = await self._test(read_kind(request.protocol), target)
        address, port = found.destination
        return pb.TranslateResponse(
            address=write_address(address),
            port=port,
            chain=_name(found.chain),
            refused_by=_name(found.refused_by),
        )

    async def _test(self, kind: socket.SocketKind, target: Endpoint) -> Translation:
        async with self._place.turn():
            for _ in range(_TRIES if self._place.pods else 0):
                steps = await in_thread(lambda: self._caller.begin(kind, target))
                if found := translation(steps, target):
                    return found
        raise NotReady("the router cannot send a test packet to this address now")


def read_kind(protocol: str) -> socket.SocketKind:
    """The kind of socket for a protocol. Raises Invalid."""
    kind = _KINDS.get(protocol)
    if kind is None:
        raise Invalid(f"protocol {protocol!r}: use TCP or UDP")
    return kind


def read_endpoint(address: str, port: int) -> Endpoint:
    """Raises Invalid."""
    if not 0 < port <= _MAX_PORT:
        raise Invalid(f"port {port} is not between 1 and {_MAX_PORT}")
    return read_address(address, "address"), port


def _name(chain: Accept | None) -> str:
    return names([chain]) if chain else ""
