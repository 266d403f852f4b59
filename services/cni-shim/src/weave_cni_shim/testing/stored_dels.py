"""A spool with stored DELs, and a worker that carries them out or fails."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from weave_cni_shim.attach.spool import Spool
from weave_cni_shim.core.call import Call, removal
from weave_model.attachment import AttachmentKey, ContainerId


def key(name: str) -> AttachmentKey:
    return AttachmentKey("weave", ContainerId(name), "eth0")


class Worker:
    """Carries out DELs, or fails."""

    def __init__(self) -> None:
        self.done: list[str] = []
        self.errors: dict[str, Exception] = {}

    async def __call__(self, call: Call) -> None:
        if error := self.errors.get(call.container_id):
            raise error
        self.done.append(call.container_id)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return tmp_path / "spool"


@pytest.fixture
def spool(folder: Path) -> Spool:
    return Spool(folder, retry_s=0.01, patience_s=1.0)


@pytest.fixture
def worker() -> Worker:
    return Worker()


@contextlib.asynccontextmanager
async def running(spool: Spool, worker: Worker) -> AsyncIterator[None]:
    task = asyncio.create_task(spool.run(worker))
    yield
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task


async def keep(spool: Spool, *names: str) -> None:
    for name in names:
        await spool.keep(removal(key(name), ""))
