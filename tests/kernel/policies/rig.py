"""The policy service between an API server and the kernel."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from tests.kernel.policy_host import PolicyHost
from weave_kubernetes.testing.api_server import FakeApiServer
from weave_model.attachment import AttachmentKey, ContainerId, Workload
from weave_model.prefix import Prefix
from weave_nftables.monitor import Monitor
from weave_npc.config import Config
from weave_npc.kernel.blocked import BlockedReader
from weave_npc.kernel.connections import Connections
from weave_npc.kernel.drop_log import DropLog
from weave_npc.kernel.lost_ends import LostEnds
from weave_npc.kernel.table import PolicyTable
from weave_npc.service.assembly import KernelAccess, PolicyNode
from weave_policy.policy import ANNOTATION
from weave_runtime.store import open_store

CORE, NETWORKING = "/api/v1", "/apis/networking.k8s.io/v1"
POLICY_API = "/apis/policy.networking.k8s.io"

HOST = ["10.9.0.1"]

DB, WEB, OTHER = "10.1.0.1", "10.1.0.2", "10.1.0.3"

CLOSED: dict[str, Any] = {"podSelector": {"matchLabels": {"app": "db"}}}

FROM_WEB = {"ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]}]}


class Rig:
    """One node of a cluster with a database, a web server and another pod."""

    def __init__(self, api: FakeApiServer, host: PolicyHost, folder: Path) -> None:
        self.api = api
        self.host = host
        self.folder = folder
        self.run_dir = folder.with_name("run")

    async def put_pod(self, name: str, app: str, address: str = "", **spec: Any) -> None:
        item = {
            "metadata": {"namespace": "shop", "labels": {"app": app}, "uid": f"uid-{name}"},
            "spec": {"containers": [{}], "nodeName": "n1", **spec},
            "status": {"phase": "Running", "podIPs": [{"ip": address}] if address else []},
        }
        await self.api.put(f"{CORE}/namespaces/shop/pods/{name}", item)

    async def delete_pod(self, name: str) -> None:
        await self.api.delete(f"{CORE}/namespaces/shop/pods/{name}")

    async def put_policy(self, name: str, spec: dict[str, Any], stage: str = "") -> None:
        path = f"{NETWORKING}/namespaces/shop/networkpolicies/{name}"
        annotations = {ANNOTATION: stage} if stage else {}
        metadata = {"namespace": "shop", "annotations": annotations}
        await self.api.put(path, {"metadata": metadata, "spec": spec})

    async def allow_only_web(self, kind: str) -> None:
        """Lets a policy of this kind close the database to all pods but the web server."""
        if kind == "NetworkPolicy":
            await self.put_policy("closed", CLOSED | FROM_WEB)
            return
        db, web = (
            {"pods": {"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": app}}}}
            for app in ("db", "web")
        )
        rules = [
            {"action": "Accept", "from": [web]},
            {"action": "Deny", "from": [{"namespaces": {}}]},
        ]
        spec = {"tier": "Admin", "priority": 1, "subject": db, "ingress": rules}
        await self.api.put(f"{POLICY_API}/v1alpha2", {"metadata": {}})
        path = f"{POLICY_API}/v1alpha2/clusternetworkpolicies/closed"
        await self.api.put(path, {"metadata": {}, "spec": spec})

    @asynccontextmanager
    async def service(self, **options: Any) -> AsyncIterator[PolicyNode]:
        """The service. Its table stays afterwards, as after a kill."""
        options.setdefault("run_dir", self.run_dir)
        config = Config(kube_node="n1", state_dir=self.folder, **options)
        store = await open_store("", self.folder, owner="npc")
        table = self.host.space.call(PolicyTable)
        drops = self.host.space.call(DropLog)
        connections = self.host.space.call(Connections)
        blocked = self.host.space.call(BlockedReader)
        monitor = self.host.space.call(Monitor)
        kernel = KernelAccess(
            lambda: table,
            lambda: drops,
            lambda: connections,
            lambda: blocked,
            lambda: monitor,
            lambda: self.host.space.call(LostEnds),
        )
        made = PolicyNode(config, self.api.client(), store, random.Random(1), kernel)
        task = asyncio.ensure_future(made.run())
        try:
            yield made
        finally:
            task.cancel()
            await asyncio.wait({task})
            await made.close()
            await store.close()
            # A service that never knew all objects has not opened these, so it does not close them.
            table.close()
            drops.close()
            connections.close()
            blocked.close()

    def events(self) -> list[dict[str, Any]]:
        return [item for path, item in self.api.objects.items() if "/events/" in path]

    async def event(self, reason: str) -> dict[str, Any]:
        async with asyncio.timeout(20):
            while True:
                for event in self.events():
                    if event["reason"] == reason:
                        return event
                await asyncio.sleep(0.01)

    async def passes(self, source: str, destination: str) -> bool:
        return await asyncio.to_thread(self.host.passes, source, destination, "TCP", 80)

    async def until(self, source: str, destination: str, *, passes: bool) -> None:
        async with asyncio.timeout(20):
            while await self.passes(source, destination) is not passes:  # noqa: ASYNC110 - packets
                await asyncio.sleep(0.02)

    async def until_answers(self, *, pass_on: bool) -> None:
        """Waits for the connection that `opens` has made from the web server to the database."""
        async with asyncio.timeout(20):
            while await asyncio.to_thread(self.host.answers, DB, WEB, 80) is not pass_on:  # noqa: ASYNC110
                await asyncio.sleep(0.01)


def key(container: str) -> AttachmentKey:
    return AttachmentKey("weave", ContainerId(container), "eth0")


async def admit(made: PolicyNode, name: str, address: str) -> None:
    """Admits a pod as soon as the service is ready."""
    async with asyncio.timeout(20):
        while made.not_ready():  # noqa: ASYNC110 - as cni-shim asks
            await asyncio.sleep(0.02)
    workload = Workload("shop", name, f"uid-{name}")
    await made.admit(key(name), workload, (Prefix.parse(address),))
