"""Looks at the policies that a replacement of another network puts at risk, while npc waits."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from weave_kubernetes import foreign_search
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused
from weave_kubernetes.lost_policies import LostPolicies, some_policies

# All agents of the cluster wait at the same time.
_SEARCH_S = 30.0


class PolicyWatch:
    """After a failure the last answers stay, and the preflight goes on."""

    def __init__(self, api: ApiClient, node: str) -> None:
        self.foreign: list[foreign_search.Found] = []
        self.lost = LostPolicies(api, node, "gossip")
        self._api = api
        self._search_at: float | None = None

    async def look(self, *, is_waiting: bool) -> None:
        """Asks the API server, unless this node has never had to wait."""
        if not is_waiting and self._search_at is None:
            return
        now = asyncio.get_running_loop().time()
        if is_waiting and (self._search_at is None or now >= self._search_at):
            self._search_at = now + _SEARCH_S
            with suppress(ApiAway, ApiRefused):
                self.foreign = await foreign_search.find(self._api)
        # With networkPolicy.enabled=false the agent has no right for this, and nothing to lose.
        with suppress(ApiAway, ApiRefused):
            await self.lost.look(await some_policies(self._api))
