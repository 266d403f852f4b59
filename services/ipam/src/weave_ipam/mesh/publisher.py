"""Keeps the documents of this peer published, also after gossip has lost its state."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from weave_model.errors import DomainError, NotReady
from weave_runtime.rpc import replication
from weave_runtime.tasks.backoff import Backoff
from weave_runtime.tasks.retried import Retried

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub


class Publisher:
    """The latest payload of each own document, by topic and key."""

    def __init__(self, gossip: GossipAsyncStub) -> None:
        self._gossip = gossip
        self._wanted: dict[tuple[str, str], bytes] = {}
        self._unpublished: set[tuple[str, str]] = set()
        self._has_some = asyncio.Event()

    def publish(self, topic: str, key: str, payload: bytes) -> None:
        """Publishes a document as soon as gossip answers. Replaces an earlier one. Never blocks."""
        self._wanted[topic, key] = payload
        self._request(topic, key)

    def compare(self, topic: str, payload_of: Callable[[str], bytes | None]) -> None:
        """Publishes the documents again that gossip lacks, or has from an earlier life.

        `payload_of` returns what gossip holds under a key.
        """
        for (wanted_topic, key), payload in self._wanted.items():
            if wanted_topic == topic and payload_of(key) != payload:
                self._request(topic, key)

    async def run(self) -> None:
        """Publishes forever."""
        backoff, publishing = Backoff(), Retried("publish the address ring")
        while True:
            await self._has_some.wait()
            self._has_some.clear()
            try:
                for topic, key in sorted(self._unpublished):
                    await self._publish(topic, key)
            except DomainError as error:
                # The status shows by itself that gossip starts or is down.
                if not isinstance(error, NotReady):
                    publishing.failed(error)
                self._has_some.set()
                await asyncio.sleep(backoff.next_s())
            else:
                backoff.reset()
                publishing.succeeded()

    def _request(self, topic: str, key: str) -> None:
        self._unpublished.add((topic, key))
        self._has_some.set()

    async def _publish(self, topic: str, key: str) -> None:
        self._unpublished.discard((topic, key))
        try:
            await replication.publish(self._gossip, topic, self._wanted[topic, key], key)
        except BaseException:
            self._unpublished.add((topic, key))
            raise
