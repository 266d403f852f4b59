"""Follows which peers gossip reaches. The documents of other peers may be out of date."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import aclosing
from typing import TYPE_CHECKING

from weave.gossip.v1 import gossip_pb2
from weave_model.peer import PeerName
from weave_runtime.client import follow
from weave_runtime.watch_messages import event_decoder

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub


class Reach:
    """Belongs to one event loop. Calls `on_change` after each change."""

    def __init__(self, gossip: GossipAsyncStub, on_change: Callable[[], None]) -> None:
        self._gossip = gossip
        self._on_change = on_change
        self._peers: Mapping[PeerName, bool] = {}
        self.has_gossip = False

    def reaches(self, peer: PeerName) -> bool:
        """False for each peer while gossip is down."""
        return self.has_gossip and self._peers.get(peer, False)

    async def follow(self) -> None:
        """Follows until it is cancelled."""
        decode = event_decoder(_read, lambda gone: PeerName.parse(gone.name))
        request = gossip_pb2.WatchPeersRequest()
        watch = follow("reach", self._gossip.WatchPeers, request, decode, on_link=self._link)
        async with aclosing(watch) as states:
            async for state in states:
                self._peers = state.items
                self._on_change()

    def _link(self, is_up: bool) -> None:
        self.has_gossip = is_up
        self._on_change()


def _read(peer: gossip_pb2.Peer) -> tuple[PeerName, bool]:
    return PeerName.parse(peer.name), peer.reachable
