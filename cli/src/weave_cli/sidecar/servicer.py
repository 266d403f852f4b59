"""Offers the service Diagnosis to gRPC clients."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import grpc

from weave.diagnosis.v1 import diagnosis_pb2 as pb
from weave.diagnosis.v1 import diagnosis_pb2_grpc
from weave_cli.carrier.channel import Broken, Stream
from weave_cli.diagnosis.summary import summary
from weave_cli.sources import mesh
from weave_client import Node, ServiceError, errors_of

_MAX_PROCESSES = 4


class Servicer(diagnosis_pb2_grpc.DiagnosisServicer):
    """Further calls wait while a few run."""

    def __init__(self, node: Node, run_dir: Path) -> None:
        self._node = node
        self._run_dir = run_dir
        self._turns = asyncio.Semaphore(_MAX_PROCESSES)

    async def Why(self, request: Any, context: Any) -> Any:
        return await self._ask(context, lambda node: node.diagnosis.Why(request))

    async def Verify(self, request: Any, context: Any) -> Any:
        return await self._ask(context, lambda node: node.diagnosis.Verify(request))

    async def GetStatus(self, request: Any, context: Any) -> Any:
        return await self._ask(context, lambda node: node.diagnosis.GetStatus(request))

    async def GetSummary(self, request: Any, context: Any) -> Any:
        async with self._turns:
            return pb.GetSummaryResponse(summary=await asyncio.to_thread(summary, self._node))

    async def ListSummaries(self, request: Any, context: Any) -> AsyncIterator[Any]:
        for each in await self._ask(context, lambda node: [*node.diagnosis.ListSummaries(request)]):
            yield each

    async def _ask(self, context: Any, question: Callable[[Node], Any]) -> Any:
        try:
            async with self._turns:
                return await in_a_process(self._run_dir, question)
        except ServiceError as error:
            await context.abort(error.code, error.reason)


async def in_a_process[V](run_dir: Path, question: Callable[[Node], V]) -> V:
    """A process of its own gives its memory back. Raises ServiceError."""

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
            return await asyncio.to_thread(ask)
    except (OSError, Broken) as error:
        reason = str(error) or f"no answer in {mesh.LIMIT_S:g} s"
        raise ServiceError(reason, grpc.StatusCode.UNAVAILABLE, reason) from error
    finally:
        for process in started:
            process.kill()
