"""Publishes the names of this host, and fills the table with those of all."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Sequence

import grpc

from weave.gossip.v1 import gossip_pb2, gossip_pb2_grpc
from weave_host import codec
from weave_host.core.names import MAX_NAMES, SELF, Claim, Entry, Table
from weave_model.errors import DomainError, Exhausted
from weave_runtime.rpc import replication
from weave_runtime.rpc.client import follow
from weave_runtime.rpc.watch_messages import event_decoder

log = logging.getLogger(__name__)


class Mesh:
    """While gossip is down, the last names of other hosts stay."""

    def __init__(self, gossip: grpc.aio.Channel, table: Table) -> None:
        self.own_name = ""
        self._gossip = gossip_pb2_grpc.GossipStub(gossip)
        self._document = replication.OwnDocument(self._gossip, codec.TOPIC)
        self._table = table
        self._own: Sequence[Entry] | None = None
        self._claims: Sequence[Claim] = ()
        self._is_due = asyncio.Event()
        self._has_documents = False

    def is_complete(self) -> bool:
        """Whether a name that the table lacks does not exist."""
        return self._has_documents and bool(self.own_name) and self._own is not None

    def set_own(self, entries: Sequence[Entry], claims: Sequence[Claim]) -> None:
        """Replaces the names and claims of this host."""
        if (entries, claims) != (self._own, self._claims):
            self._own, self._claims = entries, claims
            self._table.put(SELF, entries[:MAX_NAMES], claims)
        self._is_due.set()

    async def publish(self) -> None:
        """Publishes after the next `set_own`. Raises Exhausted if names were left out."""
        await self._is_due.wait()
        self._is_due.clear()
        own = self._own or ()
        await self._document.publish(codec.write_names(own[:MAX_NAMES], self._claims[:MAX_NAMES]))
        if len(own) > MAX_NAMES:
            raise Exhausted(f"only {MAX_NAMES} of this host's {len(own)} names are served")
        if len(self._claims) > MAX_NAMES:
            raise Exhausted(
                f"other hosts learn only {MAX_NAMES} names of this host's Compose projects:"
                " remove stopped containers"
            )

    async def follow_peers(self) -> None:
        """Hides the names of unreachable peers, forever."""
        decode = event_decoder(lambda peer: (peer.name, peer), lambda gone: gone.name)
        watch = follow("peers", self._gossip.WatchPeers, gossip_pb2.WatchPeersRequest(), decode)
        async with contextlib.aclosing(watch) as states:
            async for state in states:
                peers = state.items.values()
                self.own_name = next((peer.name for peer in peers if peer.self), "")
                self._table.reachable = {
                    SELF,
                    *(p.name for p in peers if p.reachable and not p.self),
                }

    async def follow_documents(self) -> None:
        """Reads the names of peers, forever."""
        decode = event_decoder(
            # Other keys are for later releases, and their payloads need no memory.
            lambda new: ((new.writer, new.key), None if new.key else new),
            lambda gone: (gone.writer, gone.key),
        )
        request = gossip_pb2.WatchDocumentsRequest(topic=codec.TOPIC)
        watch = follow("names", self._gossip.WatchDocuments, request, decode)
        async with contextlib.aclosing(watch) as states:
            async for state in states:
                for writer, key in state.removed:
                    if not key:
                        self._table.put(writer, ())
                for document in filter(None, map(state.items.get, state.changed)):
                    await self._read(document)
                self._has_documents = True

    async def _read(self, document: gossip_pb2.Document) -> None:
        began = time.process_time()
        try:
            self._table.put(document.writer, *codec.read_names(document.payload))
        except ValueError as error:
            self._table.put(document.writer, ())
            log.warning("ignored the names of a peer: %s", error, extra={"peer": document.writer})
            with contextlib.suppress(DomainError):
                await replication.quarantine(self._gossip, document, str(error))
        # Peers get at most half of this process's time.
        await asyncio.sleep(time.process_time() - began)
