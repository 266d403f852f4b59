"""The program of `helm test`, with a fake API server and one web server."""

from __future__ import annotations

import asyncio

import pytest

from weave_installer.jobs import connectivity
from weave_kubernetes.answers import Object
from weave_kubernetes.testing.api_server import FakeApiServer

PODS = "/api/v1/namespaces/kube-system/pods"


def pod(node: str, *addresses: str) -> Object:
    listed = [{"ip": address} for address in addresses]
    return {"spec": {"nodeName": node}, "status": {"podIPs": listed}}


async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    await reader.readuntil(b"\r\n\r\n")
    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
    writer.close()


async def test_node_whose_server_does_not_start_is_named(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(connectivity, "PATIENCE_S", 0.0)
    await server.put(f"{PODS}/one", pod("node1", "127.0.0.1"))
    await server.put(f"{PODS}/two", pod("node2"))

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as web:
        port = web.sockets[0].getsockname()[1]
        status = await connectivity.prove(server.client(), "kube-system", "app=x", port)

    assert status == 1
    assert capsys.readouterr().out.splitlines() == [
        f"node1  127.0.0.1:{port}  ok",
        "node2  its test server has not started",
    ]
