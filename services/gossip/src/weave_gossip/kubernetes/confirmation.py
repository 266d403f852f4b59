"""Checks the known Nodes against the API server before a peer counts as deleted.

After an outage, the watch of the Nodes may continue a minute later than other requests. Until then
a new Node is missing from the list, and looks like a deleted one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from urllib.parse import quote

from weave_gossip.core.status import PeerView
from weave_gossip.driver.node_facts import NodeFacts
from weave_gossip.kubernetes.nodes import parse_node
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused
from weave_kubernetes.survey import NODES
from weave_model.peer import PeerName

# How many deletions are remembered. Older ones cost a request.
MAX_DELETED = 4096
_NOT_FOUND = 404


class Confirmation:
    """Remembers the UIDs of deleted Nodes. Otherwise each agent would send a request for each Node
    of a cluster that shrinks. Names are not enough, because a new Node may have an old name."""

    def __init__(self, api: ApiClient) -> None:
        self._api = api
        self._deleted: dict[str, None] = {}

    def deleted(self, node: NodeFacts) -> None:
        """The watch has reported the end of a Node."""
        self._remember([node.uid])

    async def departed(
        self, peers: Collection[PeerView], known: Mapping[str, NodeFacts]
    ) -> frozenset[PeerName]:
        """Returns the `peers` whose departure does not come from an old entry of `known`."""
        unsure = [peer for peer in peers if peer.node_uid not in self._deleted]
        current = await self.current((peer.nickname for peer in unsure), known)
        deleted = current.difference(known)
        self._remember(peer.node_uid for peer in unsure if peer.nickname in deleted)
        return frozenset(
            peer.name
            for peer in peers
            if peer.node_uid in self._deleted or peer.nickname in current
        )

    async def current(self, names: Iterable[str], known: Mapping[str, NodeFacts]) -> set[str]:
        """Returns the names for which `known` is right: it has the present Node, or there is none.
        Names without an answer of the API server are left out."""
        confirmed = set()
        # The watch logs the outage.
        with suppress(ApiAway, ApiRefused):
            for name in sorted(set(names)):
                if await self._uid(name) == (known[name].uid if name in known else None):
                    confirmed.add(name)
        return confirmed

    def _remember(self, uids: Iterable[str]) -> None:
        self._deleted.update(dict.fromkeys(uids))
        while len(self._deleted) > MAX_DELETED:
            del self._deleted[next(iter(self._deleted))]

    async def _uid(self, name: str) -> str | None:
        """Returns the UID of a Node. None: it does not exist. Raises ApiAway and ApiRefused."""
        if not name:
            return None
        try:
            return parse_node(await self._api.request("GET", f"{NODES}/{quote(name, '')}")).uid
        except ApiRefused as error:
            if error.status != _NOT_FOUND:
                raise
            return None
