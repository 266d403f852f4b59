"""The real clients of ipam, router and npc call the fakes of these services without a socket.

A call that is cancelled after its effect leaves the effect behind, like an RPC with a lost answer.
Every operation passes two points, `<name>:before` and `<name>:after` its effect. A test can stop
it there or make it fail.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any

from weave_cni_shim.clients.services import IpamClient, NpcClient, RouterClient
from weave_ipam.testing.service import FakeIpam
from weave_model.attachment import AttachmentKey
from weave_model.errors import DomainError
from weave_npc.testing.service import FakeNpc
from weave_router.testing.service import FakeRouter
from weave_runtime.rpc.messages import read_key
from weave_runtime.testing import LocalChannel

# An operation has the name of the client's method. That of most RPCs is the same in lower case.
_OPERATIONS = {"List": "keys", "ListAttachments": "attachments", "GetStatus": "why_not_ready"}


class Stage:
    """Shared by the fakes of one test: the points that they pass, and what happens there."""

    def __init__(self) -> None:
        # The name of every operation in order of its start, such as "router.prepare".
        self.calls: list[str] = []
        self.errors: dict[str, DomainError] = {}
        self._held: dict[str, tuple[asyncio.Event, asyncio.Event]] = {}

    def hold(self, point: str) -> asyncio.Event:
        """Stops operations at the point until `release`. The event is set when one has arrived."""
        arrived = asyncio.Event()
        self._held[point] = arrived, asyncio.Event()
        return arrived

    def release(self, point: str) -> None:
        """Continues all operations that wait at the point. Later ones do not stop there."""
        self._held.pop(point)[1].set()

    async def pass_point(self, name: str, moment: str) -> None:
        """The channels call it before and after each effect."""
        if moment == "before":
            self.calls.append(name)
        point = f"{name}:{moment}"
        if held := self._held.get(point):
            held[0].set()
            await held[1].wait()
        # One turn of the loop, like any call to another process.
        await asyncio.sleep(0)
        if error := self.errors.get(point):
            raise error


class _StagedChannel(LocalChannel):
    """Each call passes its two points on the stage."""

    def __init__(self, stage: Stage, service: str, fake: object) -> None:
        super().__init__(fake)
        self._stage, self._service = stage, service
        self._turns: defaultdict[AttachmentKey, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def call(self, rpc: str, request: Any, **_: object) -> Any:
        if rpc != "Prepare":
            return await self._pass_points(rpc, request)
        async with self._turns[read_key(request.attachment.key)]:
            return await self._pass_points(rpc, request)

    async def _pass_points(self, rpc: str, request: Any) -> Any:
        name = f"{self._service}.{_OPERATIONS.get(rpc, rpc.lower())}"
        await self._stage.pass_point(name, "before")
        if rpc == "Activate":
            # As in the real router, it waits for a Prepare of the same key that has begun.
            async with self._turns[read_key(request.key)]:
                answer = await super().call(rpc, request)
        else:
            answer = await super().call(rpc, request)
        await self._stage.pass_point(name, "after")
        return answer


@dataclass(kw_only=True)
class FakeServices:
    """It has the fakes of one node, and a client for each."""

    stage: Stage = field(default_factory=Stage)

    def __post_init__(self) -> None:
        # A fake implements only the calls that tests need.
        self.ipam, self.router, self.npc = FakeIpam(), FakeRouter(), FakeNpc()  # type: ignore[abstract]
        self.ipam_client = IpamClient(self._channel("ipam", self.ipam))
        self.router_client = RouterClient(self._channel("router", self.router))
        self.npc_client = NpcClient(self._channel("npc", self.npc))

    def _channel(self, service: str, fake: object) -> Any:
        return _StagedChannel(self.stage, service, fake)
