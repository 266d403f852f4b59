"""Health, start and stop of a service are reported."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from weave_cni_shim.clients.health import follow
from weave_runtime.rpc.client import connect
from weave_runtime.rpc.server import Server

# A gRPC server's own health service counts as one of its services.
NAME = "grpc.health.v1.Health"


@pytest.fixture
def heard() -> asyncio.Semaphore:
    """Released once for each reported change."""
    return asyncio.Semaphore(0)


@pytest.fixture
async def socket_path(tmp_path: Path, heard: asyncio.Semaphore) -> AsyncIterator[Path]:
    """The socket of the watched service. No process listens there yet."""
    path = tmp_path / "api.sock"
    async with connect(path) as channel:
        following = asyncio.create_task(follow(channel, NAME, heard.release))
        yield path
        following.cancel()


async def test_follow_reports_start_change_and_stop_of_a_service(
    socket_path: Path, heard: asyncio.Semaphore
) -> None:
    reason = ["no ring yet"]

    async with asyncio.timeout(20):
        async with Server(socket_path, ready=lambda: reason[-1], grace_s=0):
            await heard.acquire()
            reason.append("")
            await heard.acquire()
            assert heard.locked()
        await heard.acquire()
        async with Server(socket_path, ready=str, grace_s=0):
            await heard.acquire()


@pytest.mark.slow
async def test_follow_reports_nothing_while_nothing_changes(
    socket_path: Path, heard: asyncio.Semaphore
) -> None:
    async with Server(socket_path, ready=str, grace_s=0):
        async with asyncio.timeout(20):
            await heard.acquire()

        with pytest.raises(TimeoutError):
            async with asyncio.timeout(2.5):
                await heard.acquire()
