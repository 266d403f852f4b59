"""A router with a simulated kernel, and a store that survives its restarts."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from services.router.tests.worlds import NAMES, SELF, V4
from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_netlink import wire
from weave_netlink.listener import Listener
from weave_nftables.monitor import Monitor
from weave_router import wiring
from weave_router.config import Config
from weave_router.core.attach.attachments import Attachment
from weave_router.core.encryption import Mode
from weave_router.core.planner.inputs import Peer
from weave_router.core.settings import Drift, FastPath
from weave_router.core.shared_keys import MeshSecret
from weave_router.core.state import Binding
from weave_router.features.egress.chart_values import Live
from weave_router.features.fast_path import feature as fast_path_feature
from weave_router.features.multicast.feature import Multicast
from weave_router.node.records import Records
from weave_router.router import Router
from weave_router.testing.flow_cache import FakeFlowCache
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


class PlayedNftables(Listener):
    """A socket whose events come from the test."""

    def __init__(self):
        self._socket, self._kernel = socket.socketpair(
            type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK
        )

    def change(self, kind, table, *attributes, family=1, port=4711):
        payload = bytes([family, 0, 0, 0]) + wire.text(1, table) + b"".join(attributes)
        size = wire.HEADER.size + len(payload)
        self._kernel.send(wire.HEADER.pack(size, 10 << 8 | kind, 0, 0, port) + payload)

    def close(self):
        super().close()
        self._kernel.close()


def feature(router: Router, kind: type):
    """The router's feature of this class."""
    return next(each for each in router.node.features if isinstance(each, kind))


@dataclass
class World:
    """A kernel and a store that survive restarts of the router."""

    kernel: FakeKernel
    backend: MemoryBackend
    gossip: object = None
    # That of the running router.
    nftables: PlayedNftables = field(init=False)

    def __post_init__(self):
        self.flow_cache = FakeFlowCache(self.kernel)

    @contextlib.asynccontextmanager
    async def router(
        self,
        *,
        drift: Drift = Drift.REPAIR,
        knows: bool = True,
        encryption: Mode = Mode.OFF,
        fast_path: FastPath = FastPath.OFF,
        trusted: tuple[Prefix, ...] = (),
        live: Live | None = None,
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
        self.nftables = PlayedNftables()
        monitor = Monitor(self.nftables)
        monitor.start()
        router = Router(config, self.kernel, records, monitor)
        features = wiring.features(router, live or Live(), self.flow_cache)
        # Multicast has no simulated kernel.
        router.node.features = [each for each in features if not isinstance(each, Multicast)]
        try:
            await router.start()
        except BaseException:
            monitor.close()
            raise
        await router.watch_kernel()
        work = [records.run(), router.reconciler.run(), router.host.follow()]
        work += [
            router.sandboxes.run(),
            router.attacher.sweeper.run(),
        ]
        work += [
            router.events.keeper.run(),
            feature(router, fast_path_feature.FastPath).run(None, None),
        ]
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
            monitor.close()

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
