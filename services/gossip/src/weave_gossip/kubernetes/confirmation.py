"""Checks the known Nodes against the API server before a peer counts as deleted.

After an outage, the watch of the Nodes may continue a minute later than other requests. Until then
a new Node is missing from the list, and looks like a deleted one.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from urllib.parse import quote

from weave_gossip.kubernetes.nodes import NODES, NodeFacts, parse_node
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused

# How many deletions are remembered. Older ones cost a request.
MAX_DELETED = 4096
_NOT_FOUND = 404


class Confirmation:
    """Asks only about Nodes whose deletion this agent has not seen. Otherwise each agent would
    send a request for each Node of a cluster that shrinks."""

    def __init__(self, api: ApiClient) -> None:
        self._api = api
        self._deleted: dict[str, None] = {}

    def changed(self, before: Mapping[str, NodeFacts], after: Mapping[str, NodeFacts]) -> None:
        """The watch has changed the known Nodes."""
        names = (*self._deleted, *(name for name in before if name not in after))
        self._deleted = dict.fromkeys([name for name in names if name not in after][-MAX_DELETED:])

    async def current(self, names: Iterable[str], known: Mapping[str, NodeFacts]) -> set[str]:
        """Returns the names for which `known` is right: it has the present Node, or there is none.
        Without the API server, these are only the Nodes whose deletion this agent has seen."""
        wanted = set(names)
        confirmed = wanted & self._deleted.keys()
        try:
            for name in sorted(wanted - confirmed):
                if await self._uid(name) == (known[name].uid if name in known else None):
                    confirmed.add(name)
        except (ApiAway, ApiRefused):
            pass  # The watch logs the outage.
        return confirmed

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
