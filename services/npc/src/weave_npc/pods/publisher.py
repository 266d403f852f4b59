"""Publishes the pods of this node in the mesh, for the policies of other nodes."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from weave_model.prefix import Prefix
from weave_npc.core.facts import Pod, PodKey
from weave_npc.pods import pod_documents
from weave_runtime.replication import REPEAT_S, OwnDocument
from weave_runtime.retried import Retried
from weave_runtime.waits import is_set_within

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

# Pods that start together are published together.
PAUSE_S = 0.1
# A larger document is more work for each node, so it comes less often.
_PAUSE_PER_POD_S = 0.0005
# The ADD of a new pod ends first, because it needs the CPU time.
GATHER_S = 0.01
_RETRY_S = 1.0

log = logging.getLogger(__name__)


class Publisher:
    """Belongs to one event loop. `pods` gives all pods of this node that have addresses."""

    def __init__(
        self,
        gossip: GossipAsyncStub,
        node: str,
        pods: Callable[[], tuple[Pod, ...]],
        non_pods: Callable[[], tuple[Prefix, ...]] = tuple,
        retired: Callable[[], tuple[Pod, ...]] = tuple,
        *,
        is_only_source: bool = False,
    ) -> None:
        """`is_only_source`: other nodes do not ask the API server for pods that are left out."""
        self._is_only_source = is_only_source
        self._fitting = Retried("tell the policies of other nodes about all pods")
        self._document = OwnDocument(gossip, pod_documents.TOPIC)
        self._node = node
        self._pods = pods
        self._non_pods = non_pods
        self._retired = retired
        self._wanted = asyncio.Event()
        self._encoded: pod_documents.Encoded = {}
        self._left_out: list[Pod] = []

    def request(self) -> None:
        """Pods may have changed. Never blocks."""
        self._wanted.set()

    async def run(self) -> None:
        """Publishes until it is cancelled. Call it once all pods of this node are known."""
        written, payload = None, b""
        told: dict[PodKey, Pod] = {}
        while True:
            self._wanted.clear()
            pods, _ = present = self._pods(), self._non_pods()
            retired = self._retired()
            # The entry of a deleted object does no harm, so its removal waits for another change.
            if present != written or any(told.get(pod.key) != pod for pod in retired):
                written, payload = present, self._write(*present, retired)
                told = {pod.key: pod for pod in retired}
            is_published = await self._document.publish(payload)
            pause_s = max(PAUSE_S, _PAUSE_PER_POD_S * len(pods))
            await asyncio.sleep(pause_s if is_published else _RETRY_S)
            if await is_set_within(self._wanted, REPEAT_S if is_published else 0):
                await asyncio.sleep(GATHER_S)

    def _write(
        self, pods: tuple[Pod, ...], non_pods: tuple[Prefix, ...], retired: tuple[Pod, ...]
    ) -> bytes:
        payload, left_out = pod_documents.write(self._node, pods, self._encoded, non_pods, retired)
        names = ", ".join(str(pod.key) for pod in left_out[:5])
        text = f"{len(left_out)} pods are not published, for too many labels or pods: {names}"
        if not left_out:
            self._fitting.succeeded()
        elif self._is_only_source:
            self._fitting.failed(f"{text}; set networkPolicy.podSource=auto", is_lasting=True)
        elif left_out != self._left_out:
            log.warning("%s", text)
        self._left_out = left_out
        return payload
