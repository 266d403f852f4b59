"""Removes peers from the mesh: on request, or when they were offline for long and own nothing.

membership/removals.py says how a removal spreads.
"""

from __future__ import annotations

from weave_gossip.core.documents import TOPIC_LINKS, TOPIC_PEERS, TOPIC_REMOVED
from weave_gossip.core.errors import PeerReachable
from weave_gossip.core.links.table import LinkTable
from weave_gossip.core.membership.view import Membership
from weave_gossip.core.peering.overlay import Overlay
from weave_gossip.core.publishing.publisher import Publisher
from weave_model.peer import PeerName

# A machine that is updated and restarted is back before this.
FORGET_AFTER_S = 3600.0
# A look at all peers costs CPU, and one more minute does not matter after an hour.
FORGET_CHECK_S = 60.0
# Documents without meaning once their writer is gone. Ring documents are not among them: only
# `remove_peer` removes those.
PERISHABLE_TOPICS = frozenset(
    {TOPIC_PEERS, TOPIC_LINKS, TOPIC_REMOVED}
    | {"endpoints", "paths", "groups", "names", "pods", "ipam-space"}
)


class Expiry:
    """Decides which peers are removed. The publisher tells the mesh."""

    def __init__(
        self,
        membership: Membership,
        links: LinkTable,
        publisher: Publisher,
        overlay: Overlay,
        now: float,
    ) -> None:
        self._membership = membership
        self._links = links
        self._publisher = publisher
        self._overlay = overlay
        self._due = now + FORGET_CHECK_S
        # Writers without a document about themselves, and since when.
        self._nameless: dict[PeerName, float] = {}

    def next_deadline(self) -> float:
        return self._due

    def remove(self, name: PeerName) -> None:
        """Removes a departed peer. Succeeds for unknown peers. Raises PeerReachable."""
        topology = self._membership.topology
        topology.settle()
        is_linked = name == self._publisher.name or self._links.to(name) is not None
        if is_linked or topology.is_reachable(name):
            raise PeerReachable(f"{name} is reachable, so its documents stay; stop it first")
        self._publisher.publish_removals([name])

    def run(self, now: float) -> None:
        """Removes expired peers. Of all reachable peers only the one with the lowest name does."""
        if now < self._due:
            return
        self._due = now + FORGET_CHECK_S
        self._overlay.tidy(now)
        self._find_nameless(now)
        reachable = self._membership.topology.reachable()
        lowest = min(reachable)
        self._publisher.share_removals(lowest, reachable)
        if self._publisher.name != lowest:
            return
        away = {**self._nameless, **self._overlay.away_since()}
        expired = (peer for peer, since in away.items() if now - since >= FORGET_AFTER_S)
        self._publisher.publish_removals(filter(self._owns_nothing, expired))

    def _find_nameless(self, now: float) -> None:
        """Finds writers that say nothing about themselves. Only a hostile member invents them."""
        names, topology = self._membership.directory.names(), self._membership.topology
        self._nameless = {
            writer: self._nameless.get(writer, now)
            for writer in self._membership.replica.writers()
            if writer not in names and not topology.is_reachable(writer)
        }

    def _owns_nothing(self, peer: PeerName) -> bool:
        held = self._membership.replica.of_writer(peer)
        if peer in self._nameless:
            return all(each.id.topic != "ring" for each in held)
        return all(each.withdrawn or each.id.topic in PERISHABLE_TOPICS for each in held)
