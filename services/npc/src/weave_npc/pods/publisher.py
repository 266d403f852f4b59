"""Publishes the pods of this node in the mesh, for the policies of other nodes."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING

from weave_model.prefix import Prefix
from weave_npc.core.pods.directory import PodDirectory
from weave_npc.core.pods.documents import Head
from weave_npc.pods import pod_documents
from weave_policy.facts import Pod
from weave_runtime.rpc.replication import PODS_TOPIC, REPEAT_S, OwnDocument
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

# Pods that start together are published together.
PAUSE_S = 0.1
# A larger document is more work for each node, so it comes less often.
_PAUSE_PER_POD_S = 0.0005
# The ADD of a new pod ends first, because it needs the CPU time.
GATHER_S = 0.01
_RETRY_S = 1.0
# After so many, the Node no longer names this peer, so other nodes watch its pods.
_MOST_FAILURES = 10

log = logging.getLogger(__name__)


class Publisher:
    """Belongs to one event loop."""

    def __init__(
        self, gossip: GossipAsyncStub, directory: PodDirectory, *, is_only_source: bool = False
    ) -> None:
        """`is_only_source`: other nodes do not ask the API server for pods that are left out."""
        self._is_only_source = is_only_source
        self._fitting = Retried("tell the policies of other nodes about all pods")
        self._document = OwnDocument(gossip, PODS_TOPIC)
        self._directory = directory
        self._wanted = asyncio.Event()
        self._encoded: pod_documents.Encoded = {}
        self._left_out: list[Pod] = []
        self._is_outdated = False
        self.is_failing = False

    def request(self) -> None:
        """Pods may have changed. Never blocks."""
        self._wanted.set()

    def say_outdated(self, is_outdated: bool) -> None:
        """Whether other nodes must not rely on the document. Never blocks."""
        if is_outdated is not self._is_outdated:
            self._is_outdated = is_outdated
            self._wanted.set()

    async def run(self, non_pods: Callable[[], tuple[Prefix, ...]]) -> None:
        """Publishes until it is cancelled. Call it once all pods of this node are known."""
        written, payload, failures, own = None, b"", 0, self._directory.own
        while True:
            self._wanted.clear()
            if written != (written := (own.edition, self._is_outdated, non_pods())):
                head = Head(self._directory.node, own.version, False, *written[1:], own.lost)
                payload = self._write(head)
            is_published = await self._document.publish(payload)
            failures = 0 if is_published else failures + 1
            self.is_failing = failures >= _MOST_FAILURES
            pause_s = max(PAUSE_S, _PAUSE_PER_POD_S * len(own.published))
            await asyncio.sleep(pause_s if is_published else _RETRY_S)
            if await is_set_within(self._wanted, REPEAT_S if is_published else 0):
                await asyncio.sleep(GATHER_S)

    def _write(self, head: Head) -> bytes:
        pods = [pod for _, pod in sorted(self._directory.own.published.items())]
        payload, left_out = pod_documents.write(head, pods, self._encoded)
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
