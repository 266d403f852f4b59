"""Takes over the addresses of peers whose nodes were deleted from the cluster.

Each peer tries after a random delay. The fence in Coordination lets one of them succeed.
"""

from __future__ import annotations

import asyncio
import functools
import logging
import random
from collections.abc import Awaitable, Callable, Collection, Mapping

from weave_ipam.core.values.effects import RequestId
from weave_ipam.core.values.results import Reclaimed
from weave_ipam.driver.owner import Owner
from weave_ipam.mesh.gossip_client import Peer
from weave_model.errors import Aborted, Absent, Conflict, DomainError
from weave_model.peer import PeerName
from weave_runtime.observability.logs import once_per
from weave_runtime.tasks.retried import Retried

log = logging.getLogger(__name__)
log.addFilter(once_per(60))

# Weave Net's agents spread their attempts over 5 s, too.
PERIOD_S = 5.0
# Coordination may be slow. The next round tries again.
LIMIT_S = 30.0


class Departures:
    """`peers` returns all peers that gossip knows, and `unmet` other peers whose nodes were
    deleted. The random numbers only spread the attempts in time.
    """

    def __init__(
        self,
        owner: Owner,
        peers: Callable[[], Mapping[PeerName, Peer]],
        unmet: Callable[[], Awaitable[Collection[PeerName]]],
        rng: random.Random,
        period_s: float = PERIOD_S,
    ) -> None:
        self._owner = owner
        self._peers = peers
        self._unmet = unmet
        self._rng = rng
        self._period_s = period_s

    async def run(self) -> None:
        """Looks for departed peers again and again, until it is cancelled."""
        taking = Retried("take over the addresses of a deleted node")
        while True:
            await asyncio.sleep(self._period_s * (0.5 + self._rng.random()))
            gone = {
                peer.name
                for peer in self._peers().values()
                if peer.departed and not peer.reachable and not peer.is_self
            }
            gone.update(await self._unmet())
            # Peers that are removed together do not wait for each other.
            reasons = await asyncio.gather(*map(self._take_over, gone))
            taking.note(max(reasons, default=""))

    async def _take_over(self, peer: PeerName) -> str:
        """Returns the reason of a failure."""
        reclaim = functools.partial(_reclaim, self._owner, peer)
        try:
            outcome = await self._owner.call(reclaim, timeout_s=LIMIT_S)
        except (Absent, Aborted, Conflict) as error:
            # Another peer was faster, or the departed one is back.
            log.info("space of a departed peer not taken over", extra={"reason": str(error)})
            return ""
        except DomainError as error:
            return str(error)
        assert isinstance(outcome, Reclaimed)
        log.info("rmpeer of %s: %d IPs taken over", peer, outcome.addresses)
        return ""


def _reclaim(owner: Owner, peer: PeerName, id_: RequestId, now: float) -> None:
    owner.allocator.reclaim(id_, peer, now)
