"""The exec socket of a node with fake services, and its clients."""

from __future__ import annotations

import asyncio
import json
import struct
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from weave_cni_shim.core.frame import HEADER_BYTES, Answer, Request, encode_request
from weave_cni_shim.requests.exec_server import ExecServer
from weave_cni_shim.testing.host import Host, Outcome, build
from weave_cni_shim.testing.node import Node
from weave_cni_shim.testing.scripted_daemon import VARIABLES
from weave_model.attachment import AttachmentKey, ContainerId

KEY = AttachmentKey("weave", ContainerId("c1"), "eth0")
ENVIRON = VARIABLES | {"CNI_COMMAND": "ADD"}
CONFIG = json.dumps({"cniVersion": "1.1.0", "name": "weave", "type": "weave-net"}).encode()
ADD = encode_request(Request(ENVIRON, CONFIG))


@pytest.fixture
def host() -> Iterator[Host]:
    with Host(build()) as made:
        yield made


@pytest.fixture
async def node(host: Host) -> AsyncIterator[Node]:
    made = Node(host.spool.parent)
    spooling = asyncio.create_task(made.spool.run(made.verbs.carry_out))
    yield made
    spooling.cancel()
    await asyncio.wait({spooling})


@pytest.fixture
async def server(host: Host, node: Node) -> AsyncIterator[ExecServer]:
    async with ExecServer(host.socket, node.verbs, drain_s=0.2) as serving:
        yield serving


async def run(host: Host, command: str, *, container: str = "c1", **config: Any) -> Outcome:
    environ = ENVIRON | {"CNI_COMMAND": command, "CNI_CONTAINERID": container}
    return await host.run(environ, json.dumps(json.loads(CONFIG) | config).encode())


async def call(host: Host, data: bytes) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    reader, writer = await asyncio.open_unix_connection(str(host.socket))
    writer.write(data)
    return reader, writer


def read_answer(data: bytes) -> Answer:
    """The answer, as the executable reads it."""
    exit_code, out, err = struct.unpack_from(">6xHII", data)
    assert len(data) == HEADER_BYTES + out + err
    return Answer(exit_code, data[HEADER_BYTES : HEADER_BYTES + out], data[HEADER_BYTES + out :])
