"""An attacher with fake services."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import Any

from weave_cni_shim.addresses.source import OwnAddresses
from weave_cni_shim.attach.attacher import Attacher, AttachRequest
from weave_cni_shim.clients.backends import NoNpc
from weave_cni_shim.core.call import removal
from weave_cni_shim.core.frame import Request
from weave_cni_shim.core.result import Attached
from weave_cni_shim.testing.services import FakeServices
from weave_model.attachment import AttachmentKey, ContainerId

KEY = AttachmentKey("weave", ContainerId("c1"), "eth0")

STEPS = ("ipam.allocate", "router.prepare", "npc.admit", "router.activate")

UNDO = ["router.detach", "npc.retire", "ipam.release"]

POINTS = [f"{step}:{moment}" for step in STEPS for moment in ("before", "after")]


@dataclass
class World(FakeServices):
    """An attacher with fake services."""

    timeout_s: float = 30.0
    postponed: list[Request] = field(default_factory=list)
    disk_full: bool = False
    has_npc: bool = True

    def __post_init__(self) -> None:
        super().__post_init__()
        self.own = OwnAddresses(self.ipam_client)
        npc = self.npc_client if self.has_npc else NoNpc()
        self.attacher = Attacher(
            self.router_client, npc, timeout_s=self.timeout_s, postpone=self._postpone
        )

    async def _postpone(self, request: Request) -> None:
        if self.disk_full:
            raise OSError(28, "No space left on device")
        self.postponed.append(request)

    def wanted(self, key: AttachmentKey = KEY, **more: Any) -> AttachRequest:
        netns = f"/run/netns/{key.container_id}"
        return AttachRequest(
            **{"source": self.own, **more}, key=key, netns=netns, removal=removal(key, netns)
        )

    def start(self, key: AttachmentKey = KEY, **more: Any) -> asyncio.Task[Attached]:
        return asyncio.create_task(self.attacher.attach(self.wanted(key, **more)))

    async def detach(self, key: AttachmentKey = KEY, netns: str = "") -> None:
        await self.attacher.detach(key, netns, self.own)

    async def held_at(self, point: str) -> asyncio.Task[Attached]:
        """An ADD that waits at a point."""
        arrived = self.stage.hold(point)
        add = self.start()
        await arrived.wait()
        return add

    def assert_empty(self) -> None:
        assert self.ipam.held == {}
        assert self.router.ports == {}
        assert self.npc.admitted == set()
        assert not self.attacher.turns.is_busy(KEY)

    def assert_attached(self) -> None:
        assert KEY in self.ipam.held
        assert self.router.ports[KEY].is_open
        assert KEY in self.npc.admitted
