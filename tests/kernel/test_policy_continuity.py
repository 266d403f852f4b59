"""Policies apply at every moment: the service is killed and its policies change under traffic."""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import signal
import socket
import sys
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from tests.kernel.policy_host import PolicyHost, policy_host
from weave.npc.v1 import npc_pb2 as pb
from weave.npc.v1.npc_pb2_grpc import NpcStub
from weave.types.v1 import types_pb2 as types
from weave_kubernetes.testing.api_server import FakeApiServer, node
from weave_model.prefix import Prefix
from weave_runtime.rpc.client import connect

if TYPE_CHECKING:
    from weave.npc.v1.npc_pb2_grpc import NpcAsyncStub

pytestmark = pytest.mark.kernel

CORE, POLICIES = "/api/v1", "/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies"
DB, WEB, OTHER = "10.1.0.1", "10.1.0.2", "10.1.0.3"
KILLS = 6
# About 1,000 packets of each kind per second.
PAUSE_S = 0.001
ADMISSION = pb.AdmitRequest(
    key=types.AttachmentKey(network="weave", container_id="db", interface="eth0"),
    workload=types.Workload(namespace="shop", name="db", uid="uid-db"),
    addresses=[str(Prefix.parse(DB))],
)
# Before all policies, and after all of them.
_TALLY = """table inet tally {
 chain before {
  type filter hook prerouting priority -400;
  ip saddr 10.1.0.2 counter
  ip saddr 10.1.0.3 counter
 }
 chain after {
  type filter hook postrouting priority 400;
  ip saddr 10.1.0.2 counter
  ip saddr 10.1.0.3 counter
 }
}
"""


class Traffic:
    """New connections from a pod that may reach the database, and from one that may not."""

    def __init__(self, host: PolicyHost) -> None:
        self._host = host
        self._ends = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Sends packets in its own thread."""
        self._host.space.run("sh", "-c", f"echo '{_TALLY}' | nft -f -")
        thread = threading.Thread(target=self._send)
        thread.start()
        try:
            yield
        finally:
            self._ends.set()
            thread.join()

    def counts(self) -> list[int]:
        """Packets that arrived (allowed, forbidden), and packets that
        passed (allowed, forbidden)."""
        rules = json.loads(self._host.space.run("nft", "-j", "list", "table", "inet", "tally"))
        expressions = [item["rule"]["expr"] for item in rules["nftables"] if "rule" in item]
        return [each[-1]["counter"]["packets"] for each in expressions]

    def _send(self) -> None:
        while not self._ends.wait(PAUSE_S):
            self._host.send_first(WEB, DB, "TCP", 80)
            self._host.send_first(OTHER, DB, "TCP", 80)


@asynccontextmanager
async def service(
    host: PolicyHost, api: FakeApiServer, folder: Path
) -> AsyncIterator[NpcAsyncStub]:
    """The service as a process in the host's namespace. It is killed at the end."""
    options = {
        "socket-path": folder / "api.sock",
        "state-dir": folder / "state",
        "run-dir": folder / "run",
        "http-addr": "",
        "kube-node": "n1",
    }
    account = "/run/secrets/kubernetes.io/serviceaccount"
    arguments = " ".join(f"--{name}='{value}'" for name, value in options.items())
    script = (
        f"mount -t tmpfs none /run && mkdir -p {account} && mount --bind {folder} {account} "
        f"&& exec {sys.executable} -m weave_npc {arguments}"
    )
    environ = {**os.environ, "WEAVE_KUBE_API_SERVER": f"127.0.0.1:{api.port}"}
    process = await asyncio.create_subprocess_exec(
        *host.space.command("unshare", "--mount", "sh", "-c", script), env=environ
    )
    try:
        async with connect(folder / "api.sock") as channel:
            yield NpcStub(channel)
    finally:
        process.send_signal(signal.SIGKILL)
        await process.wait()


async def ready(npc: NpcAsyncStub) -> None:
    async with asyncio.timeout(30):
        while not (await npc.GetStatus(pb.GetStatusRequest(), wait_for_ready=True)).ready:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


def ingress(*apps: str) -> dict[str, Any]:
    """A policy of the database that allows connections from some apps."""
    peers = [{"podSelector": {"matchLabels": {"app": app}}} for app in apps]
    rules = [{"from": peers, "ports": [{"port": 80}]}]
    spec = {"podSelector": {"matchLabels": {"app": "db"}}, "ingress": rules}
    return {"metadata": {"namespace": "shop"}, "spec": spec}


async def change_policies(api: FakeApiServer) -> None:
    """Makes many kinds of changes until cancelled. Only the web server may connect at any time."""
    for number in itertools.count():
        await api.put(f"{POLICIES}/second", ingress("web", f"more-{number}"))
        await api.delete(f"{POLICIES}/first")
        await api.put(f"{POLICIES}/third", ingress(f"unknown-{number}"))
        await api.put(f"{POLICIES}/first", ingress("web"))
        await api.delete(f"{POLICIES}/second")
        await api.delete(f"{POLICIES}/third")
        await asyncio.sleep(0.01)


async def put_objects(api: FakeApiServer) -> None:
    await api.put(f"{CORE}/nodes/n1", node("n1", "10.9.0.1"))
    await api.put(f"{CORE}/namespaces/shop", {"metadata": {}})
    await api.put(f"{POLICIES}/first", ingress("web"))
    for app, address in (("db", DB), ("web", WEB), ("other", OTHER)):
        item = {
            "metadata": {"namespace": "shop", "labels": {"app": app}, "uid": f"uid-{app}"},
            "spec": {"containers": [{}], "nodeName": "n1"},
            "status": {"phase": "Running", "podIPs": [{"ip": address}]},
        }
        await api.put(f"{CORE}/namespaces/shop/pods/{app}", item)


async def test_policies_apply_to_each_packet_while_the_service_is_killed(tmp_path: Path) -> None:
    with policy_host(["10.9.0.1"]) as host:
        listener = host.space.call(lambda: socket.create_server(("127.0.0.1", 0)))
        traffic = Traffic(host)
        async with FakeApiServer(tmp_path, listener=listener).running() as api:
            await put_objects(api)
            async with service(host, api, tmp_path) as npc:
                await ready(npc)
                await npc.Admit(ADMISSION)
            changes = asyncio.ensure_future(change_policies(api))
            with traffic.running():
                for number in range(KILLS):
                    async with service(host, api, tmp_path) as npc:
                        await ready(npc)
                        api.cut()
                        # Kill the service at a different moment each time.
                        await asyncio.sleep(0.1 + 0.037 * number)
            changes.cancel()
        allowed, forbidden, passed, leaked = traffic.counts()

    assert min(allowed, forbidden) > 100 * KILLS
    assert (allowed - passed, leaked) == (0, 0)
