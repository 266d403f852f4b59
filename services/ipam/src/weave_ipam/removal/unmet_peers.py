"""Finds unmet peers that are dead: peers in Coordination that no peer of the mesh has met.

A node may register in Coordination, and die before it has contact with a peer that still runs.
Then gossip does not know it, but claims of space wait for it. So ipam asks gossip whether such a
node was deleted from the cluster.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Mapping

from weave_ipam.mesh.gossip_client import GossipClient, Peer
from weave_model.errors import DomainError
from weave_model.peer import PeerName

# As long as gossip waits for peers that it knows. A Node may be registered again in the meantime.
DELETED_FOR_S = 15.0

log = logging.getLogger(__name__)


class UnmetPeers:
    """`registered` returns the nicknames of all peers in Coordination, and `peers` all peers that
    gossip knows. `clock` returns the time in seconds."""

    def __init__(
        self,
        gossip: GossipClient,
        registered: Callable[[], Mapping[PeerName, str]],
        peers: Callable[[], Mapping[PeerName, Peer]],
        clock: Callable[[], float],
    ) -> None:
        self._gossip = gossip
        self._registered = registered
        self._peers = peers
        self._clock = clock
        # The unmet peers whose nodes were deleted, with the time at which this peer noticed it.
        self._since: dict[PeerName, float] = {}

    async def departed(self) -> Collection[PeerName]:
        """Returns the unmet peers whose nodes were deleted some time ago."""
        known = self._peers()
        # Before gossip has answered, all peers are unmet.
        # A peer without a nickname does not say which Node it runs on.
        named = {peer: name for peer, name in self._registered().items() if name}
        unmet = {peer: name for peer, name in named.items() if known and peer not in known}
        deleted: Collection[str] = ()
        if unmet:
            try:
                deleted = await self._gossip.deleted_nodes(sorted(set(unmet.values())))
            except DomainError as error:
                log.debug("deleted nodes are unknown", extra={"reason": str(error)})
        now = self._clock()
        self._since = {
            peer: self._since.get(peer, now) for peer, name in unmet.items() if name in deleted
        }
        return [peer for peer, since in self._since.items() if now - since >= DELETED_FOR_S]
