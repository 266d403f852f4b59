"""Limits for unknown hosts and for clients with a certificate."""

from __future__ import annotations

import asyncio
import contextlib
import random
import ssl
from pathlib import Path
from typing import Any

import grpc
import pytest

import weave_client
from services.remote.tests.place import Log, Place
from weave_remote import connections, listener, wiring


async def test_client_is_served_beside_many_open_handshakes(
    place: Place, log: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listener, "MAX_HANDSHAKES", 3)
    host, _, port = place.address.partition(":")
    idle = [await asyncio.open_connection(host, int(port)) for _ in range(5)]

    # The oldest connections are closed, although they never sent anything.
    for reader, _ in idle[:2]:
        assert await reader.read() == b""
    async with place.client("bob") as client:
        assert await client.allocations()

    for _, writer in idle:
        writer.close()
    assert (await log.refusal())["reason"] == "more than 3 TLS handshakes at the same time"


async def test_service_survives_clients_that_send_anything(place: Place) -> None:
    draw = random.Random(7)
    host, _, port = place.address.partition(":")
    trusted = place.certificates("bob")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(Path(trusted.folder) / "ca.crt")
    context.load_cert_chain(Path(trusted.folder) / "tls.crt", Path(trusted.folder) / "tls.key")
    context.set_alpn_protocols(["h2"])

    for number in range(40):
        # Every second client has a valid certificate, and sends no HTTP/2.
        tls: dict[str, Any] = {"ssl": context, "server_hostname": place.NAME} if number % 2 else {}
        reader, writer = await asyncio.open_connection(host, int(port), **tls)
        writer.write(draw.randbytes(draw.randrange(1, 5000)))
        if writer.can_write_eof():
            writer.write_eof()
        with contextlib.suppress(OSError):
            await reader.read()
        writer.close()

    async with place.client("bob") as client:
        assert await client.allocations()


async def test_connection_without_a_handshake_is_closed(
    place: Place, log: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listener, "HANDSHAKE_TIMEOUT_S", 0.01)
    host, _, port = place.address.partition(":")
    reader, writer = await asyncio.open_connection(host, int(port))

    assert await reader.read() == b""

    writer.close()
    assert (await log.refusal())["reason"] == "no TLS handshake within 0.01 s"


async def test_client_has_a_limited_number_of_connections(
    place: Place, log: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connections, "MAX_CONNECTIONS_OF_CLIENT", 1)

    async with place.client("bob") as first, place.client("bob") as second:
        await first.allocations()
        with pytest.raises(weave_client.ServiceError):
            await place.lookup(second)
        async with place.client("carol") as other:
            assert await other.allocations()

    assert (await log.refusal())["reason"] == "too many connections, 1 of them from bob"


async def test_watch_continues_when_its_connection_reaches_the_greatest_age(
    place: Place, log: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    ages = {"grpc.max_connection_age_ms": 50, "grpc.max_connection_age_grace_ms": 50}
    monkeypatch.setattr(wiring, "LIMITS", wiring.LIMITS | ages)

    async with place.serving(), place.client("bob") as client:
        changes = client.watch_drops()
        while len(log.lines("connected")) < 3:
            assert (await anext(changes)).direction == "ingress"


async def test_too_large_request_is_refused(place: Place) -> None:
    async with place.client("bob") as client:
        with pytest.raises(weave_client.ServiceError) as caught:
            await client.explain("x" * (5 << 20), "outside")

    assert caught.value.code is grpc.StatusCode.RESOURCE_EXHAUSTED
