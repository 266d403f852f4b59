"""The real policy service, between a stand-in for the API server and the kernel."""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

from bench.plugin import BenchError
from bench.policy import cluster
from weave.npc.v1 import npc_pb2, npc_pb2_grpc
from weave.types.v1 import types_pb2
from weave_kubernetes.testing.api_server import FakeApiServer
from weave_lab import service_view
from weave_runtime.rpc.client import connect

_START_S = 180
# Shows the second argument of the shell's script at the path that is the first.
_WITH_ACCOUNT = """
mount -t tmpfs none /run && mkdir -p "$0" && mount --bind "$1" "$0" && shift && exec "$@"
"""
_ANSWER_S = 30.0


@dataclass(frozen=True, slots=True)
class Service:
    """A running service. `api` has the objects it follows."""

    api: FakeApiServer
    process: subprocess.Popen[bytes]
    stub: Any
    health: Any

    async def call(self) -> float:
        """Makes a call that does no work; gives the seconds it took."""
        begun = time.perf_counter()
        await self.health.Check(health_pb2.HealthCheckRequest(), timeout=_ANSWER_S)
        return time.perf_counter() - begun

    async def admit(self, number: int, address: str = "") -> float:
        """Admits a pod of the node; gives the seconds it took. Its object may have no address."""
        request = npc_pb2.AdmitRequest(
            key=_key(number),
            workload=types_pb2.Workload(
                namespace=cluster.team(number),
                name=f"pod-{number:05d}",
                uid=f"uid-pod-{number:05d}",
            ),
            addresses=[f"{address or cluster.address(number)}/32"],
        )
        begun = time.perf_counter()
        await self.stub.Admit(request, timeout=_ANSWER_S)
        return time.perf_counter() - begun

    async def retire(self, number: int) -> None:
        """Tells that a pod of the node is gone."""
        await self.stub.Retire(npc_pb2.RetireRequest(key=_key(number)), timeout=_ANSWER_S)

    async def admit_all(self, pods: int) -> None:
        """Admits all pods of the node, of a cluster of that size."""
        for number in filter(cluster.is_local, range(pods)):
            await self.admit(number)


@contextlib.asynccontextmanager
async def running(folder: Path, pods: int, policies: int) -> AsyncIterator[Service]:
    """The service with a cluster of that size, in the network namespace of this thread.

    Raises BenchError when it does not become ready.
    """
    account = folder / "account"
    account.mkdir(parents=True)
    api = FakeApiServer(account)
    api.objects.update(cluster.objects(pods, policies))
    async with api.running():
        with _process(folder, account, api.port) as process:
            async with connect(folder / "api.sock") as channel:
                stubs = npc_pb2_grpc.NpcStub(channel), health_pb2_grpc.HealthStub(channel)
                service = Service(api, process, *stubs)
                await _ready(service)
                yield service


@contextlib.contextmanager
def _process(folder: Path, account: Path, port: int) -> Iterator[subprocess.Popen[bytes]]:
    command = ["unshare", "--mount", "sh", "-c", _WITH_ACCOUNT]
    command += [str(service_view.ACCOUNT), str(account)]
    command += [sys.executable, "-m", "weave_npc", "--kube-node", cluster.NODE]
    command += ["--http-addr", "", "--log-level", "warning"]
    command += ["--socket-path", str(folder / "api.sock"), "--state-dir", str(folder / "state")]
    environment = os.environ | {"WEAVE_KUBE_API_SERVER": f"127.0.0.1:{port}"}
    process = subprocess.Popen(command, env=environment)
    try:
        yield process
    finally:
        process.terminate()
        process.wait(_START_S)


async def _ready(service: Service) -> None:
    deadline = time.monotonic() + _START_S
    reason = ""
    while time.monotonic() < deadline and service.process.poll() is None:
        with contextlib.suppress(grpc.aio.AioRpcError):
            answer = await service.stub.GetStatus(npc_pb2.GetStatusRequest(), timeout=_ANSWER_S)
            if answer.ready:
                return
            reason = answer.reason
        await asyncio.sleep(0.05)
    raise BenchError(f"npc does not become ready: {reason}")


def _key(number: int) -> types_pb2.AttachmentKey:
    return types_pb2.AttachmentKey(network="bench", container_id=f"c{number}", interface="eth0")
