"""Offers the service Diagnosis to gRPC clients."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Executor, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc

from weave.diagnosis.v1 import diagnosis_pb2_grpc
from weave_cli.carrier.channel import Broken, Stream
from weave_cli.sources import mesh
from weave_client import Node, ServiceError, errors_of
lazy from weave_cli.diagnosis import service

_AT_ONCE = 2


class Servicer(diagnosis_pb2_grpc.DiagnosisServicer):
    """Each kind of call has its own threads, so its callers delay no other work."""

    def __init__(self, run_dir: Path) -> None:
        self._run_dir = run_dir
        self._examining, self._reading = (ThreadPoolExecutor(_AT_ONCE) for _ in range(2))
        self._comparing = ThreadPoolExecutor(1)

    async def Why(self, request: Any, context: Any) -> Any:
        return await self._ask(context, self._examining, lambda node: node.diagnosis.Why(request))

    async def Verify(self, request: Any, context: Any) -> Any:
        return await self._ask(
            context, self._comparing, lambda node: node.diagnosis.Verify(request)
        )

    async def GetStatus(self, request: Any, context: Any) -> Any:
        return (await self._read(context, "GetStatus", request))[0]

    async def GetSummary(self, request: Any, context: Any) -> Any:
        return (await self._read(context, "GetSummary", request))[0]

    async def ListSummaries(self, request: Any, context: Any) -> AsyncIterator[Any]:
        for each in await self._read(context, "ListSummaries", request):
            yield each

    async def _read(self, context: Any, name: str, request: Any) -> Any:
        responses = service.responses(self._run_dir, name, request.SerializeToString())
        try:
            return await asyncio.get_running_loop().run_in_executor(self._reading, list, responses)
        except ServiceError as error:
            await context.abort(error.code, error.reason)

    async def _ask(self, context: Any, threads: Executor, question: Callable[[Node], Any]) -> Any:
        try:
            return await in_a_process(self._run_dir, question, threads)
        except ServiceError as error:
            await context.abort(error.code, error.reason)


async def in_a_process[V](
    run_dir: Path, question: Callable[[Node], V], threads: Executor | None = None
) -> V:
    """Asks a process of its own, which gives its memory back. Raises ServiceError."""

    def ask() -> V:
        command = sys.executable, "-m", "weave_cli.answering", str(run_dir)
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            started.append(process)
            assert process.stdin
            assert process.stdout
            with Stream(process.stdout, process.stdin).node() as node, errors_of("diagnosis"):
                return question(node)

    started: list[subprocess.Popen[bytes]] = []
    try:
        async with asyncio.timeout(mesh.LIMIT_S):
            return await asyncio.get_running_loop().run_in_executor(threads, ask)
    except (OSError, Broken) as error:
        reason = str(error) or f"no answer in {mesh.LIMIT_S:g} s"
        raise ServiceError(reason, grpc.StatusCode.UNAVAILABLE, reason) from error
    finally:
        for process in started:
            process.kill()
