"""The exec socket with the real executable, the real server, and faulty clients."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import stat
import sys

import pytest

from weave_cni_shim.core.frame import Request, encode_request
from weave_cni_shim.requests.exec_server import ExecServer
from weave_cni_shim.testing.exec_socket import (
    ADD,
    CONFIG,
    ENVIRON,
    KEY,
    call,
    host,
    node,
    read_answer,
    run,
    server,
)
from weave_cni_shim.testing.host import Host, Outcome
from weave_cni_shim.testing.node import Node
from weave_model.errors import Conflict

__all__ = ["host", "node", "server"]


@pytest.mark.usefixtures("server")
async def test_executable_runs_add_check_and_del(host: Host, node: Node) -> None:
    added = await run(host, "ADD")
    assert (added.status, added.stderr) == (0, b"")
    assert added.body["ips"] == [
        {"address": "10.32.0.1/32", "gateway": "169.254.1.1", "interface": 1}
    ]

    checked = await run(host, "CHECK", prevResult=added.body)
    assert checked == Outcome(0, b"", b"")

    deleted = await run(host, "DEL", prevResult=added.body)
    assert deleted == Outcome(0, b"", b"")
    assert node.is_empty


@pytest.mark.usefixtures("server")
async def test_executable_prints_an_error_with_exit_status_1(host: Host) -> None:
    """S02."""
    outcome = await run(host, "ADD", name="-")

    assert (outcome.status, outcome.stderr) == (1, b"")
    assert outcome.body["code"] == 7


@pytest.mark.usefixtures("server")
async def test_ipam_plugin_returns_an_address_with_its_subnet(host: Host, node: Node) -> None:
    """S51: the result that macvlan or bridge use for their interface."""
    config = json.dumps({"cniVersion": "1.0.0", "name": "lan", "ipam": {"type": "weave-ipam"}})

    outcome = await host.run(ENVIRON, config.encode(), name="/opt/cni/bin/weave-ipam")

    assert outcome.body["ips"] == [{"address": "10.32.0.1/12"}]
    assert node.router.ports == {}


async def test_socket_is_only_for_root(host: Host, server: ExecServer) -> None:
    del server

    assert stat.S_IMODE(host.socket.stat().st_mode) == 0o600


async def test_server_replaces_a_stale_socket(host: Host, node: Node) -> None:
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(host.socket))

    async with ExecServer(host.socket, node.verbs):
        assert (await run(host, "ADD")).status == 0


@pytest.mark.usefixtures("server")
async def test_server_fails_when_the_socket_is_in_use(host: Host, node: Node) -> None:
    with pytest.raises(Conflict, match=str(host.socket)):
        await ExecServer(host.socket, node.verbs).__aenter__()

    assert (await run(host, "ADD")).status == 0


async def test_server_removes_its_socket(host: Host, node: Node) -> None:
    async with ExecServer(host.socket, node.verbs):
        pass

    assert not host.socket.exists()


@pytest.mark.usefixtures("server")
async def test_stored_del_runs_before_the_next_add(host: Host, node: Node) -> None:
    await run(host, "ADD")
    first = node.ipam.held[KEY]
    away = host.socket.rename(host.socket.with_name("away"))
    assert await run(host, "DEL") == Outcome(0, b"", b"")
    away.rename(host.socket)

    assert (await run(host, "ADD")).status == 0

    assert node.ipam.held[KEY].generation > first.generation
    assert len(node.spool) == 0


@pytest.mark.usefixtures("server")
@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "begins with b'GET '"),
        (ADD[:5] + b"\2" + ADD[6:], "version 2 is not known"),
        (ADD[:8] + b"\xff" * 8 + ADD[16:], "over the limit"),
    ],
)
async def test_server_answers_an_invalid_frame(host: Host, data: bytes, reason: str) -> None:
    reader, writer = await call(host, data)

    answer = read_answer(await reader.read())
    writer.close()

    assert answer.exit_code == 1
    assert reason in json.loads(answer.stdout)["msg"]


@pytest.mark.usefixtures("server")
@pytest.mark.parametrize("length", [0, 1, 15, 16, 40, len(ADD) - 1])
async def test_server_ignores_an_incomplete_request(host: Host, node: Node, length: int) -> None:
    _, writer = await call(host, ADD[:length])
    writer.close()
    await writer.wait_closed()

    assert (await run(host, "ADD")).status == 0
    assert len(node.ipam.held) == 1


@pytest.mark.usefixtures("server")
async def test_server_accepts_a_request_in_single_bytes(host: Host) -> None:
    reader, writer = await call(host, b"")
    for position in range(len(ADD)):
        writer.write(ADD[position : position + 1])
        await writer.drain()

    answer = read_answer(await reader.read())
    writer.close()

    assert answer.exit_code == 0


@pytest.mark.usefixtures("server")
async def test_silent_client_delays_no_other(host: Host) -> None:
    silent = [await call(host, b"") for _ in range(50)]

    assert (await run(host, "ADD")).status == 0

    for _, writer in silent:
        writer.close()


@pytest.mark.usefixtures("server")
async def test_s23_hundred_parallel_adds_succeed(host: Host, node: Node) -> None:
    async def add(number: int) -> int:
        environ = ENVIRON | {"CNI_CONTAINERID": f"c{number}"}
        reader, writer = await call(host, encode_request(Request(environ, CONFIG)))
        answer = read_answer(await reader.read())
        writer.close()
        return answer.exit_code

    assert await asyncio.gather(*map(add, range(100))) == [0] * 100
    assert len({held.addresses for held in node.ipam.held.values()}) == 100


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become another user")
async def test_server_refuses_other_users(host: Host, node: Node) -> None:
    """The server checks the user, in case the mode of the socket is ever changed."""
    async with ExecServer(host.socket, node.verbs):
        for path in (host.socket, *list(host.socket.parents)[:4]):
            path.chmod(0o777)
        script = (
            "import os, socket, sys; os.setuid(65534); s = socket.socket(socket.AF_UNIX);"
            "s.connect(sys.argv[1]); sys.exit(len(s.recv(1)))"
        )
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", script, str(host.socket)
        )
        assert await process.wait() == 0

    assert node.stage.calls == []
