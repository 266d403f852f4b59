"""A node that serves remote clients, and an authority for their certificates."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

import weave_client
from tests.authority import Authority
from weave.ipam.v1 import ipam_pb2
from weave_client.testing.answers import CONTAINER, key
from weave_client.testing.node import FakeNode
from weave_remote import wiring
from weave_remote.config import Config
from weave_runtime.testing.waiting import PATIENCE_S, eventually


class Place:
    """Services with fixed answers, behind the real service for remote clients."""

    # In the certificate of the node.
    NAME = "weave-net"

    def __init__(self, node: FakeNode, folder: Path) -> None:
        self.node = node
        node.answers["ipam", "Lookup"] = ipam_pb2.LookupResponse()
        self.folder = folder
        self.server = folder / "server"
        self.authority = Authority()
        self.authority.write(self.server, "node", hosts=(self.NAME,))
        self.address = ""
        # Changes with each start.
        self.socket_path = node.run_dir

    @contextlib.asynccontextmanager
    async def serving(self, **options: Any) -> AsyncIterator[None]:
        """Serves on a free port of loopback. Alice is an administrator."""
        self.socket_path = Path(tempfile.mkdtemp(dir=self.node.run_dir)) / "api.sock"
        config = Config(
            socket_path=self.socket_path,
            run_dir=self.node.run_dir,
            http_addr="",
            listen_addr="127.0.0.1:0",
            certificate_dir=self.server,
            administrators=("alice",),
            **options,
        )
        async with wiring.serving(config) as listener:
            self.address = f"127.0.0.1:{listener.port}"
            yield

    def certificates(self, name: str) -> weave_client.Certificates:
        """Creates a certificate for a client."""
        self.authority.write(self.folder / name, name)
        return weave_client.Certificates(self.folder / name, server_name=self.NAME)

    def client(self, name: str) -> weave_client.AsyncNode:
        """A client with a new certificate."""
        return weave_client.AsyncNode(self.address, self.certificates(name))

    def client_with(self, folder: Path) -> weave_client.AsyncNode:
        """A client with the certificate in this folder."""
        certificates = weave_client.Certificates(folder, server_name=self.NAME)
        return weave_client.AsyncNode(self.address, certificates)

    async def lookup(self, client: weave_client.AsyncNode) -> None:
        """Makes a call that the client does not repeat after an error."""
        request = ipam_pb2.LookupRequest(key=key(CONTAINER))
        with weave_client.errors_of("ipam"):
            await client.ipam.Lookup(request, timeout=PATIENCE_S)


class Log:
    """The log of the service."""

    def __init__(self, caplog: pytest.LogCaptureFixture) -> None:
        self._caplog = caplog

    async def refusal(self) -> dict[str, Any]:
        """The fields of the first refused connection. Waits for it, as the client may be faster.

        The client then connects again. If it ends in this moment, there is another reason.
        """
        message = "refused a connection"
        await eventually(lambda: self.lines(message))
        return self.lines(message)[0]

    def lines(self, message: str) -> list[dict[str, Any]]:
        """The fields of all lines with this message."""
        return [vars(line) for line in self._caplog.records if line.getMessage() == message]
