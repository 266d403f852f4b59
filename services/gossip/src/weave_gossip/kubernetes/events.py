"""Writes Events about the mesh. The container `weave` writes those about a node's problems."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from weave_gossip.core.status import Connection, ConnectionState
from weave_gossip.driver.driver import Driver
from weave_gossip.driver.views import Views
from weave_gossip.kubernetes.membership import Membership
from weave_gossip.kubernetes.notices import Notices, Sight
from weave_kubernetes.node_events import EventWriter
from weave_model.prefix import Prefix
from weave_runtime.tasks.retried import Retried

_PERIOD_S = 10.0


class Observer:
    """Checks mesh and Nodes regularly, and reports changes."""

    def __init__(
        self,
        membership: Membership,
        writer: EventWriter,
        trusted_subnets: Sequence[Prefix] = (),
    ) -> None:
        self._membership = membership
        self._writer = writer
        self._trusted_subnets = trusted_subnets

    async def run(self, views: Views, driver: Driver) -> None:
        """Runs until cancelled."""
        notices = Notices(self._trusted_subnets)
        check = Retried("look for problems of this node")
        while True:
            with check.attempt():
                for notice in notices.look(self._see(views, driver), driver.now()):
                    await self._writer.tell(notice)
            await asyncio.sleep(_PERIOD_S)

    def _see(self, views: Views, driver: Driver) -> Sight:
        peers = list(views.peers.items.values())
        unreached = self._membership.unreached(peers) if views.is_complete else []
        connections = driver.ask(lambda mesh: mesh.queries.connections()) if unreached else []
        failures = _failures(connections)
        return Sight(
            unreached={
                node.name: next(filter(None, map(failures.get, node.addresses)), "")
                for node in unreached
            },
            departed=dict(self._membership.departures),
        )


def _failures(connections: list[Connection]) -> dict[str, str]:
    """The error of the last dial to each host."""
    wanted = (ConnectionState.RETRYING, ConnectionState.FAILED)
    return {
        each.address.rpartition(":")[0].strip("[]"): f"{each.address}: {each.last_error}"
        for each in connections
        if each.state in wanted and each.last_error
    }
