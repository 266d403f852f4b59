"""Names this node's peer in an annotation of its Node.

Any member of the mesh can publish pods, but only this node can write the annotation. So the API
server tells other nodes whose documents count. Small clusters do not need it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from weave.gossip.v1 import gossip_pb2
from weave_kubernetes.annotations import PUBLISHER
from weave_kubernetes.api import ApiClient
from weave_kubernetes.pauses import Pauses
from weave_model.peer import PeerName
from weave_npc.core.cluster.world import World
from weave_npc.core.pods.watches import LARGE
from weave_runtime.rpc.status import domain_errors
from weave_runtime.tasks.pulse import pulse
from weave_runtime.tasks.retried import Retried

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

_TIMEOUT_S = 5.0
_LOOK_S = 1.0
# Gossip becomes another peer if it loses its state.
_ASK_AGAIN_S = 60.0


async def annotate(api: ApiClient, node: str, peer: PeerName | None) -> None:
    """None removes the annotation. Raises ApiAway and ApiRefused."""
    patch = {"metadata": {"annotations": {PUBLISHER: peer and str(peer)}}}
    await api.request("PATCH", f"/api/v1/nodes/{node}", patch, kind="application/merge-patch+json")


async def keep_annotation(
    api: ApiClient, gossip: GossipAsyncStub, world: World, node: str, is_failing: Callable[[], bool]
) -> None:
    """Runs until it is cancelled. `is_failing`: the document is out of date, and must not count."""
    pauses, writing = Pauses(_LOOK_S), Retried(f"write the annotation {PUBLISHER}")
    peer, ask_at, now = None, 0.0, asyncio.get_running_loop().time
    while True:
        with writing.attempt():
            if node in world.nodes and len(world.nodes) > LARGE:
                if not is_failing() and now() >= ask_at:
                    peer, ask_at = await _own_peer(gossip), now() + _ASK_AGAIN_S
                if world.nodes[node].publisher != (wanted := None if is_failing() else peer):
                    await annotate(api, node, wanted)
            pauses.reset()
        await (asyncio.sleep(pauses.next_s()) if writing.failure else pulse(_LOOK_S))


async def _own_peer(gossip: GossipAsyncStub) -> PeerName:
    with domain_errors():
        status = await gossip.GetStatus(gossip_pb2.GetStatusRequest(brief=True), timeout=_TIMEOUT_S)
    return PeerName.parse(status.name)
