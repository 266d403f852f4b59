"""A router with a simulated kernel, and a store that survives its restarts."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass

from services.router.tests.worlds import NAMES, SELF, V4
from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.config import Config
from weave_router.core.attach.attachments import Attachment
from weave_router.core.encryption import Mode
from weave_router.core.planner.inputs import Peer
from weave_router.core.settings import Drift, FastPath
from weave_router.core.shared_keys import MeshSecret
from weave_router.core.state import Binding
from weave_router.node.records import Records
from weave_router.router import Router
from weave_router.testing.kernel import FakeKernel
from weave_runtime.store import Store
from weave_runtime.store.protocol import Format
from weave_runtime.testing.store import MemoryBackend

UNDERLAY = Prefix.parse("10.99.0.1")

OVERLAY = Prefix.parse("10.32.0.1")

POD = Prefix.parse("10.32.0.2")

SANDBOX = "/run/netns/a"

SECRET = MeshSecret("current", b"s" * 32)

KEY = AttachmentKey("weave", ContainerId("c1"), "eth0")

WANTED = Attachment(KEY, (POD,), generation=7, netns_path=SANDBOX)


@dataclass
class World:
    """A kernel and a store that survive restarts of the router."""

    kernel: FakeKernel
    backend: MemoryBackend
    gossip: object = None

    @contextlib.asynccontextmanager
    async def router(
        self,
        *,
        drift: Drift = Drift.REPAIR,
        knows: bool = True,
        encryption: Mode = Mode.OFF,
        fast_path: FastPath = FastPath.OFF,
        trusted: tuple[Prefix, ...] = (),
        **options,
    ) -> AsyncIterator[Router]:
        """A running router. With `knows`, it has all facts from ipam and gossip."""
        store = await Store.open(self.backend, Format())
        records = Records(store)
        config = Config(
            ipalloc_range=(V4,),
            drift=drift,
            encryption=encryption,
            fast_path=fast_path,
            trusted_subnets=trusted,
            **options,
        )
        router = Router(config, self.kernel, records)
        await router.start()
        await router.watch_kernel()
        work = [records.run(), router.reconciler.run(), router.host.follow()]
        work += [
            router.sandboxes.run(),
            router.attacher.sweeper.run(),
        ]
        work.append(router.fast_path.run())
        tasks = [asyncio.create_task(each) for each in work]
        driving = asyncio.create_task(router.driver.run(self.gossip, {}))
        if knows:
            await self.tell(router)
        try:
            yield router
        finally:
            driving.cancel()
            await asyncio.wait([driving])
            await router.close()
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def tell(self, router: Router, secrets=(SECRET,)) -> None:
        """Passes on the facts of ipam and gossip."""
        lower, upper = V4.halves()
        node = router.node
        node.own.name, node.own.underlay = SELF, (UNDERLAY,)
        node.own.overlay = (OVERLAY,)
        node.mesh.secrets = secrets
        node.mesh.peers = (Peer(SELF, (UNDERLAY,)), Peer(NAMES[1], (Prefix.parse("10.99.0.2"),)))
        blocks = (OwnedBlock(lower, SELF), OwnedBlock(upper, NAMES[1]))
        node.mesh.rings = {Family.IPV4: RingView(V4, blocks)}
        await router.host.find_uplinks()
        node.on_change()
        await router.reconciler.settled()

    def routes(self) -> set[str]:
        """Destinations in the main table."""
        return {str(r.destination) for r in self.kernel.found(()).routes if r.table == 254}

    def bindings(self) -> list[Binding]:
        """All open ports."""
        elements = self.kernel.firewall.sets.get("bindings4", frozenset())
        return [element for element in elements if isinstance(element, Binding)]


async def attach(router: Router, wanted: Attachment = WANTED) -> None:
    await router.attacher.prepare(wanted)
    await router.attacher.activate(wanted.key, wanted.generation)
