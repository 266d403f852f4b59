"""gRPC channels to the services of one node: over their sockets, or from another machine."""

from __future__ import annotations

import errno
import json
import os
import pathlib
import socket
import sys
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

import grpc

from weave_client.errors import NotAnswering

RUN_DIR = "/run/weave"
# Services answer these calls from memory.
ANSWER_TIMEOUT_S = 5.0
# Between two attempts to follow a service that ends the stream at once.
WATCH_PAUSE_S = 0.2

# These calls change nothing. They are repeated while a service restarts, about a second.
_REPEATED = {
    "weave.gossip.v1.Gossip": ("GetStatus",),
    "weave.ipam.v1.Ipam": ("List",),
    "weave.router.v1.Router": ("GetStatus",),
    "weave.npc.v1.Npc": ("Explain", "ListDrops", "ListFlows", "ReadRecord"),
}
_CONFIG = {
    "methodConfig": [
        {
            "name": [
                {"service": service, "method": method}
                for service, methods in _REPEATED.items()
                for method in methods
            ],
            "retryPolicy": {
                "maxAttempts": 5,
                "initialBackoff": "0.2s",
                "maxBackoff": "2s",
                "backoffMultiplier": 2,
                "retryableStatusCodes": ["UNAVAILABLE"],
            },
        }
    ]
}
_OPTIONS: tuple[tuple[str, Any], ...] = (
    ("grpc.service_config", json.dumps(_CONFIG)),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    ("grpc.enable_http_proxy", 0),
    # The services use the same limit. A ring of 10,000 blocks needs less than 1 MiB.
    ("grpc.max_receive_message_length", 16 << 20),
)

C = TypeVar("C")


@dataclass(frozen=True, slots=True)
class Certificates:
    """What a client on another machine needs.

    The folder has `tls.crt` and `tls.key` of the client, and `ca.crt` of the authority that signs
    the certificates of the nodes. These are the names in a Secret of Kubernetes.
    """

    folder: str | os.PathLike[str]
    # The name in the certificates of the nodes. Empty: the host in the address of the node.
    server_name: str = ""

    def credentials(self) -> grpc.ChannelCredentials:
        """Reads the files. Raises OSError."""
        folder = pathlib.Path(self.folder)
        authority, key, chain = (
            (folder / name).read_bytes() for name in ("ca.crt", "tls.key", "tls.crt")
        )
        return grpc.ssl_channel_credentials(authority, key, chain)


class Channels(Generic[C]):
    """One channel for each service, opened at its first use. Safe for several threads."""

    def __init__(
        self,
        run_dir: str | os.PathLike[str],
        connect: Callable[[str, Sequence[tuple[str, Any]]], C],
    ) -> None:
        self._run_dir = pathlib.Path(run_dir).absolute()
        self._connect = connect
        self._opened: dict[str, C] = {}
        # Only channels in `_opened` are closed, so there must not be two for one service.
        self._lock = threading.Lock()
        self.are_closed = False

    def __getitem__(self, service: str) -> C:
        """Raises NotAnswering if nothing listens when it is first used."""
        with self._lock:
            if service not in self._opened:
                self.probe(service)
                self._opened[service] = self._connect(f"unix://{self._path(service)}", _OPTIONS)
            return self._opened[service]

    def take_all(self) -> list[C]:
        """The open channels, for the caller to close. No watch opens another one."""
        self.are_closed = True
        with self._lock:
            taken = list(self._opened.values())
            self._opened.clear()
        return taken

    def probe(self, service: str) -> None:
        """Connects once, because gRPC does not report clearly why a connection fails.

        Raises NotAnswering. Never blocks.
        """
        if sys.platform == "win32":
            reason = "Windows reaches a node only by its address"
            raise NotAnswering(f"{service}: {reason}", grpc.StatusCode.UNAVAILABLE, reason)
        path = self._path(service)
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
            probe.setblocking(False)
            try:
                probe.connect(os.fspath(path))
            except BlockingIOError:
                # The service listens, and other clients wait as well.
                return
            except OSError as error:
                reason = _reason(error, path)
                raise NotAnswering(
                    f"{service} does not answer: {reason}", grpc.StatusCode.UNAVAILABLE, reason
                ) from error

    def _path(self, service: str) -> pathlib.Path:
        return self._run_dir / service / "api.sock"


class RemoteChannels(Channels[C]):
    """One channel for all services of a node on another machine."""

    def __init__(
        self,
        address: str | os.PathLike[str],
        certificates: Certificates,
        connect: Callable[[str, grpc.ChannelCredentials, Sequence[tuple[str, Any]]], C],
    ) -> None:
        credentials = certificates.credentials()
        name = certificates.server_name
        names = (("grpc.ssl_target_name_override", name),) if name else ()
        super().__init__(
            address, lambda target, options: connect(target, credentials, (*options, *names))
        )
        self._address = os.fspath(address)

    def __getitem__(self, service: str) -> C:
        """Connects at the first call, so nothing fails here."""
        with self._lock:
            if not self._opened:
                self._opened[""] = self._connect(self._address, _OPTIONS)
            return self._opened[""]

    def probe(self, service: str) -> None:
        """Does nothing: gRPC's own text names the address and the reason."""


class GivenChannel(Channels[C]):
    """One channel that the caller has made, for all services."""

    def __init__(self, channel: C) -> None:
        super().__init__("", lambda *_: channel)
        self._opened[""] = self._channel = channel

    def __getitem__(self, service: str) -> C:
        return self._channel

    def probe(self, service: str) -> None:
        """Does nothing: the channel itself names a service that is down."""


def _reason(error: OSError, path: pathlib.Path) -> str:
    match error.errno:
        case errno.ENOENT:
            return f"{path} does not exist; does the service run, and is this the right folder?"
        case errno.ECONNREFUSED:
            return f"no process listens on {path}; the service is down"
        case errno.EACCES | errno.EPERM:
            return f"no permission for {path}; run this program as root"
        case _:
            return f"{path}: {error.strerror or error}"
