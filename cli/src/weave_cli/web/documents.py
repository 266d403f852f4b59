"""Follows what the nodes publish in the mesh about their paths, pods and problems."""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import Mapping
from contextlib import aclosing
from typing import Any

import msgspec
from google.protobuf.message import DecodeError

from weave.gossip.v1 import gossip_pb2, gossip_pb2_grpc
from weave.npc.v1 import documents_pb2 as npc_documents_pb2
from weave.router.v1 import documents_pb2 as router_documents_pb2
from weave_cli.web import problems
from weave_cli.web.model import Pod
from weave_cli.web.reading import Documents
from weave_client import AsyncNode, NotAnswering
from weave_model.prefix import address_text
from weave_runtime.rpc.client import follow
from weave_runtime.rpc.watch_messages import event_decoder

_PATHS, _PODS = "paths", "pods"
# gossip may start later than the command.
_RETRY_S = 1.0
# npc writes no more into one document.
_MAX_PODS_BYTES = 1 << 20

_decode = event_decoder(
    lambda document: (document.writer, document.payload), lambda removed: removed.writer
)


class Follower:
    """The current documents. They stay valid while gossip is down."""

    def __init__(self, node: AsyncNode) -> None:
        self._node = node
        self._paths: dict[str, router_documents_pb2.Paths] = {}
        # Compressed: the pods of a large cluster take some ten megabytes.
        self._pods: dict[str, bytes] = {}
        self._counts: dict[str, int] = {}
        self._problems: dict[str, problems.Published] = {}
        self._kept: dict[str, list[dict[str, Any]]] = {
            _PATHS: [self._paths],
            _PODS: [self._pods, self._counts],
            problems.TOPIC: [self._problems],
        }

    def documents(self) -> Documents:
        """What the nodes publish now."""
        return Documents(self._paths, self._counts, self._problems)

    def pods(self, peer: str) -> tuple[Pod, ...]:
        """The pods that a node publishes."""
        return _read_pods(self._pods[peer]) if peer in self._pods else ()

    async def run(self) -> None:
        """Follows until it is cancelled."""
        gossip = await self._gossip()
        async with asyncio.TaskGroup() as tasks:
            for topic in self._kept:
                tasks.create_task(self._follow(gossip, topic))

    async def _gossip(self) -> gossip_pb2_grpc.GossipAsyncStub:
        while True:
            try:
                return self._node.gossip
            except NotAnswering:
                await asyncio.sleep(_RETRY_S)

    async def _follow(self, gossip: gossip_pb2_grpc.GossipAsyncStub, topic: str) -> None:
        request = gossip_pb2.WatchDocumentsRequest(topic=topic)
        async with aclosing(follow(topic, gossip.WatchDocuments, request, _decode)) as states:
            async for state in states:
                self._take(topic, {peer: state.items[peer] for peer in state.changed})
                for peer in state.removed:
                    for kept in self._kept[topic]:
                        kept.pop(peer, None)

    def _take(self, topic: str, payloads: Mapping[str, bytes]) -> None:
        for peer, payload in payloads.items():
            try:
                if topic == _PATHS:
                    self._paths[peer] = router_documents_pb2.Paths.FromString(payload)
                elif topic == problems.TOPIC:
                    self._problems[peer] = msgspec.json.decode(payload, type=problems.Published)
                else:
                    self._counts[peer] = len(_read_pods(payload))
                    self._pods[peer] = payload
            except DecodeError, msgspec.DecodeError, RecursionError, ValueError, zlib.error:
                # A newer release may write it in another way. npc and router report it.
                continue


def _read_pods(payload: bytes) -> tuple[Pod, ...]:
    text = zlib.decompressobj().decompress(payload, _MAX_PODS_BYTES)
    return tuple(map(_pod, npc_documents_pb2.NodePods.FromString(text).pods))


def _pod(pod: npc_documents_pb2.NodePods.Pod) -> Pod:
    # Keys and values alternate.
    labels = iter(pod.labels)
    return Pod(
        name=f"{pod.namespace}/{pod.name}",
        addresses=tuple(map(address_text, pod.addresses)),
        labels=dict(zip(labels, labels, strict=False)),
        ports=tuple((each.name, each.protocol, each.number) for each in pod.ports),
    )
