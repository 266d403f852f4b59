"""A readiness that asks services with scripted answers, and its conflist."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from weave_cni_shim.host.install import Conflist
from weave_cni_shim.readiness.needs import Needs
from weave_cni_shim.readiness.readiness import Readiness
from weave_model.errors import NotReady
from weave_runtime.tasks.cancelling import cancel_until_done


class Services:
    """The answers of ipam and router, and the time. Every check asks once."""

    def __init__(self) -> None:
        self.reason = "ipam: awaiting consensus"
        self.error = ""
        self.now = 0.0
        self.asked = asyncio.Event()

    async def why_not_ready(self) -> str:
        self.asked.set()
        if self.error:
            raise NotReady(self.error)
        return self.reason

    async def judged(self, readiness: Readiness, times: int = 2) -> None:
        """Returns after the effect of the next complete check."""
        for _ in range(times):
            self.asked.clear()
            readiness.request_check()
            async with asyncio.timeout(5):
                await self.asked.wait()


@pytest.fixture
def services() -> Services:
    return Services()


@pytest.fixture
def conflist(tmp_path: Path) -> Conflist:
    return Conflist(tmp_path / "10-weave.conflist", "{}")


@contextlib.asynccontextmanager
async def running(readiness: Readiness) -> AsyncIterator[None]:
    """Keeps the conflist up to date inside `async with`."""
    task = asyncio.create_task(readiness.run())
    try:
        yield
    finally:
        await cancel_until_done(task)


@pytest.fixture
async def readiness(services: Services, conflist: Conflist) -> AsyncIterator[Readiness]:
    made = Readiness(
        Needs([services.why_not_ready]), conflist, patience_s=3.0, clock=lambda: services.now
    )
    async with running(made):
        yield made
