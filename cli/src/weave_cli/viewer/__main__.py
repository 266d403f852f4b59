"""Carries the calls of `kubectl weave`: `python -m weave_cli.viewer CERTIFICATES [PORT]`.

Each connection gets a process of its own, which gives its memory back and ends with it.
"""

from __future__ import annotations

import ipaddress
import os
import signal
import socket
import socketserver
import sys
from collections.abc import Iterable
from functools import partial
from typing import Any, NoReturn

import grpc

from weave.diagnosis.v1.carrier_pb2 import Question
from weave_cli.carrier.serving import forward, serve
from weave_cli.viewer import PORT
from weave_cli.web.access import Access
from weave_client import ServiceError
from weave_client.channels import Channels, RemoteChannels

# A question comes with its connection.
_QUESTION_S = 10.0
# Each connection is a process, so this bounds the memory.
_MAX_CONNECTIONS = 48
# The nodes refuse every change. The viewer's role does not give all that they let a client read.
_CALLS = {
    "diagnosis.v1.Diagnosis": "GetStatus GetSummary ListSummaries Why",
    "npc.v1.Npc": "DryRun Explain GetStatus ListDrops ListFlows ReadRecord WatchDrops WatchFlows",
    "router.v1.Router": "GetStatus ListAttachments ListGroups",
    "ipam.v1.Ipam": "GetStatus",
    "cni.v1.Cni": "GetStatus",
}
_METHODS = {f"/weave.{name}/{each}" for name, calls in _CALLS.items() for each in calls.split()}


class _Connection:
    """The calls for the node that the first question names."""

    def __init__(self, certificates: str) -> None:
        self._certificates = certificates
        self._channels: Channels[grpc.Channel] | None = None

    def call(self, question: Question) -> Iterable[bytes]:
        signal.setitimer(signal.ITIMER_REAL, 0)
        print(f"asked {question.host!r}: {question.method!r}"[:300], flush=True)
        if question.method not in _METHODS:
            raise _refusal("this needs pods/exec: the viewer only reads")
        self._channels = self._channels or self._connect(question.host)
        return forward(self._channels, question)

    def _connect(self, host: str) -> Channels[grpc.Channel]:
        try:
            address = ipaddress.ip_address(host)
            way = Access.remote(
                f"[{address}]" if address.version == 6 else host, self._certificates
            )
        except (ValueError, OSError) as error:
            raise _refusal(f"the viewer cannot ask the node: {error}") from error
        assert way.certificates
        return RemoteChannels(way.address, way.certificates, grpc.secure_channel)


def _refusal(reason: str) -> ServiceError:
    return ServiceError(reason, grpc.StatusCode.PERMISSION_DENIED, reason)


class _Server(socketserver.ForkingTCPServer):
    allow_reuse_address = True
    block_on_close = False
    request_queue_size = 128
    max_children = _MAX_CONNECTIONS


def _converse(certificates: str, connection: socket.socket, *_: Any) -> NoReturn:
    # The signal ends this process.
    signal.setitimer(signal.ITIMER_REAL, _QUESTION_S)
    serve(connection.makefile("rb"), connection.makefile("wb"), _Connection(certificates).call)
    os._exit(0)


def main(certificates: str, port: str = str(PORT)) -> None:
    """Runs until SIGTERM. It opens no gRPC channel itself: those do not survive a fork."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    with _Server(("127.0.0.1", int(port)), partial(_converse, certificates)) as server:
        print(f"answering questions on 127.0.0.1:{server.server_address[1]}", flush=True)
        server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
