"""Names this node's peer in an annotation of its Node.

Any member of the mesh can publish pods, but only this node can write the annotation. So the API
server tells other nodes whose documents count. Small clusters do not need it.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from weave.gossip.v1 import gossip_pb2
from weave_kubernetes.annotations import PUBLISHER
from weave_kubernetes.api import ApiClient
from weave_kubernetes.pauses import Pauses
from weave_model.errors import DomainError
from weave_model.peer import PeerName
from weave_npc.core.cluster.source_choice import SMALL
from weave_npc.core.cluster.world import World
from weave_runtime.logs import once_per
from weave_runtime.retried import Retried
from weave_runtime.status import domain_errors
from weave_runtime.waits import is_set_within

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

_TIMEOUT_S = 5.0
_RETRY_S = 1.0
# Gossip becomes another peer if it loses its state.
_ASK_AGAIN_S = 60.0

log = logging.getLogger(__name__)
log.addFilter(once_per(60))


async def annotate(api: ApiClient, node: str, peer: PeerName | None) -> None:
    """None removes the annotation. Raises ApiAway and ApiRefused."""
    patch = {"metadata": {"annotations": {PUBLISHER: peer and str(peer)}}}
    await api.request("PATCH", f"/api/v1/nodes/{node}", patch, kind="application/merge-patch+json")


class PublisherAnnotation:
    """Belongs to one event loop."""

    def __init__(self, api: ApiClient, gossip: GossipAsyncStub, world: World, node: str) -> None:
        self._api = api
        self._gossip = gossip
        self._world = world
        self._node = node
        self._peer: PeerName | None = None
        self._wanted = asyncio.Event()

    def request(self) -> None:
        """Nodes may have changed. Never blocks."""
        if self._is_due():
            self._wanted.set()

    async def run(self) -> None:
        """Keeps the annotation until it is cancelled."""
        pauses, writing = Pauses(_RETRY_S), Retried(f"write the annotation {PUBLISHER}")
        while True:
            try:
                await self._keep()
            except DomainError as error:
                writing.failed(error)
                await asyncio.sleep(pauses.next_s())
                continue
            pauses.reset()
            writing.succeeded()
            # The event of the own patch comes in this time.
            await asyncio.sleep(_RETRY_S)
            self._wanted.clear()
            self.request()
            await is_set_within(self._wanted, _ASK_AGAIN_S)

    async def _keep(self) -> None:
        if len(self._world.nodes) < SMALL:
            return
        with domain_errors():
            request = gossip_pb2.GetStatusRequest(brief=True)
            status = await self._gossip.GetStatus(request, timeout=_TIMEOUT_S)
        self._peer = PeerName.parse(status.name)
        if self._is_due():
            await annotate(self._api, self._node, self._peer)

    def _is_due(self) -> bool:
        own = self._world.nodes.get(self._node)
        if own is None or len(self._world.nodes) < SMALL:
            return False
        return self._peer is None or own.publisher != self._peer
