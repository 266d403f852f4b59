"""Follows the underlay addresses of this node, and the UID of its Node, while the service
runs."""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import replace

from weave_gossip.core.facts import PeerFacts
from weave_gossip.network.address_changes import AddressChanges
from weave_gossip.network.tcp_network import TcpNetwork
from weave_gossip.network.underlay import Underlay, show_addresses

# How often this node's address is looked up. The kernel tells of new addresses, but not of routes.
UNDERLAY_PERIOD_S = 15.0
# A new address is often followed by its route. So the lookup is repeated for a while.
SETTLING_S = 0.5
SETTLING_LOOKS = 10

log = logging.getLogger(__name__)


class OwnFacts:
    """The facts that this peer has published. `node_uid` returns the UID of its Node, or an empty
    text. `cluster_uid` does the same for its cluster."""

    def __init__(
        self,
        facts: PeerFacts,
        publish: Callable[[PeerFacts], None],
        node_uid: Callable[[], str],
        cluster_uid: Callable[[], str] = str,
    ) -> None:
        self.facts = facts
        self._publish = publish
        self._node_uid = node_uid
        self._cluster_uid = cluster_uid

    def update(self, addresses: tuple[bytes, ...]) -> None:
        """Publishes new underlay addresses, and a UID that was not known at the start. Without the
        UID, other peers would not notice when the Node is deleted."""
        before = self.facts
        # Without a route the last known address is the best guess.
        addresses = addresses or before.underlay_addresses
        if addresses != before.underlay_addresses:
            log.info("underlay addresses are now %s", show_addresses(addresses))
        uid = before.node_uid or self._node_uid()
        self.facts = replace(
            before, underlay_addresses=addresses, node_uid=uid, cluster_uid=self._cluster_uid()
        )
        if self.facts != before:
            self._publish(self.facts)


async def follow_underlay(
    underlay: Underlay, changes: AddressChanges, network: TcpNetwork, own: OwnFacts
) -> None:
    """Tells the mesh when the address of this node changes, and replaces links that this cut."""
    before = own.facts.underlay_addresses
    looks = 0
    while True:
        has_changed = await changes.wait(SETTLING_S if looks else UNDERLAY_PERIOD_S)
        looks = SETTLING_LOOKS if has_changed else max(0, looks - 1)
        found = underlay.find()
        own.update(found)
        network.renew(has_moved=found != before)
        before = found
