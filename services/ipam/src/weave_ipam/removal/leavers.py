"""Removes the peers from the mesh that have left with `weave reset`, once they have stopped.

The last document of such a peer tells the others that claims need not wait for it. The removal
drops that document. So it waits until all other peers are reachable, and have had time to read it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping

from weave_ipam.mesh.gossip_client import Peer
from weave_model.errors import DomainError
from weave_model.peer import PeerName
from weave_runtime.tasks.retried import Retried

# Much longer than a document needs to reach the ipam of each peer.
PERIOD_S = 5.0

log = logging.getLogger(__name__)


class Leavers:
    """`peers` returns all peers that gossip knows, and `remove` takes one out of the mesh."""

    def __init__(
        self,
        has_left: Callable[[PeerName], bool],
        peers: Callable[[], Mapping[PeerName, Peer]],
        remove: Callable[[PeerName], Awaitable[None]],
    ) -> None:
        self._has_left = has_left
        self._peers = peers
        self._remove = remove
        self._noticed: set[PeerName] = set()
        self._removing = Retried("remove a peer that has left")

    async def run(self) -> None:
        """Runs until it is cancelled."""
        while True:
            await asyncio.sleep(PERIOD_S)
            await self.step()

    async def step(self) -> None:
        """Removes the peers that the last step has found, too."""
        away = {peer.name for peer in self._peers().values() if not peer.reachable}
        found = away if all(map(self._has_left, away)) else set()
        due, self._noticed = found & self._noticed, found
        reason = ""
        for peer in due:
            try:
                await self._remove(peer)
            except DomainError as error:
                reason = str(error)
            else:
                log.info("removed a peer that has left", extra={"peer": peer})
        self._removing.note(reason)
