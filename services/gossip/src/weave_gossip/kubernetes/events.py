"""Writes Events about the pod network of this Node. `kubectl describe node` shows them."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable, Sequence
from datetime import UTC, datetime

from weave_gossip.core.status import Connection, ConnectionState
from weave_gossip.driver import Driver
from weave_gossip.kubernetes.membership import Membership
from weave_gossip.kubernetes.node_status import ROUTER_PORT, warnings_of, why_not_ready
from weave_gossip.kubernetes.notices import Notice, Notices, Sight
from weave_gossip.views import Views
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused
from weave_model.prefix import Prefix
from weave_runtime.logs import once_per
from weave_runtime.retried import Retried

log = logging.getLogger(__name__)
log.addFilter(once_per(60))

# Nodes have no namespace. Kubernetes keeps their Events in this one.
EVENTS = "/api/v1/namespaces/default/events"
COMPONENT = "weave-net"
_PERIOD_S = 10.0
_CONFLICT = 409


class EventWriter:
    """Writes notices as Events. Those that the API server refuses are lost."""

    def __init__(self, api: ApiClient, node: str, node_uid: Callable[[], str]) -> None:
        self._api = api
        self._node = node
        self._node_uid = node_uid
        self._work = Retried("write Events", lapses=True)

    async def tell(self, notice: Notice) -> None:
        """Writes a notice. If several agents write one with the same key, only the first counts."""
        level = logging.WARNING if notice.is_warning else logging.INFO
        log.log(level, "%s", notice.message, extra={"event": notice.reason})
        try:
            await self._api.request("POST", EVENTS, self._event(notice))
        except ApiRefused as error:
            self._work.note("" if notice.key and error.status == _CONFLICT else str(error))
        except ApiAway as error:
            log.warning("could not write the Event: %s", error)
        else:
            self._work.succeeded()

    def _event(self, notice: Notice) -> dict[str, object]:
        moment = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")  # noqa: TID251 - wall clock is meant
        # The name does not contain the Node's name, because both together could be too long.
        suffix = notice.key or os.urandom(8).hex()
        return {
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": f"{COMPONENT}.{suffix}", "namespace": "default"},
            "involvedObject": {
                "apiVersion": "v1",
                "kind": "Node",
                "name": self._node,
                "uid": self._node_uid(),
            },
            "type": "Warning" if notice.is_warning else "Normal",
            "reason": notice.reason,
            "message": notice.message,
            "source": {"component": COMPONENT, "host": self._node},
            "reportingComponent": COMPONENT,
            "reportingInstance": self._node,
            "firstTimestamp": moment,
            "lastTimestamp": moment,
            "count": 1,
        }


class Observer:
    """Checks readiness, mesh and Nodes regularly, and reports changes."""

    def __init__(
        self,
        membership: Membership,
        writer: EventWriter,
        ready_port: int,
        trusted_subnets: Sequence[Prefix] = (),
    ) -> None:
        self._membership = membership
        self._writer = writer
        self._ready_port = ready_port
        self._trusted_subnets = trusted_subnets

    async def run(self, views: Views, driver: Driver) -> None:
        """Runs until cancelled."""
        notices = Notices(self._trusted_subnets)
        check = Retried("look for problems of this node")
        while True:
            with check.attempt():
                for notice in notices.look(await self._see(views, driver), driver.now()):
                    await self._writer.tell(notice)
            await asyncio.sleep(_PERIOD_S)

    async def _see(self, views: Views, driver: Driver) -> Sight:
        peers = list(views.peers.items.values())
        unreached = self._membership.unreached(peers) if views.is_complete else []
        connections = driver.ask(lambda mesh: mesh.queries.connections()) if unreached else []
        failures = _failures(connections)
        reason = await why_not_ready(self._ready_port)
        shared = self._membership.shared_address(peers)
        return Sight(
            why_not_ready=f"{shared}; {reason}" if shared and reason else reason,
            unreached={
                node.name: next(filter(None, map(failures.get, node.addresses)), "")
                for node in unreached
            },
            departed=dict(self._membership.departures),
            problems=await warnings_of(ROUTER_PORT),
        )


def _failures(connections: list[Connection]) -> dict[str, str]:
    """The error of the last dial to each host."""
    wanted = (ConnectionState.RETRYING, ConnectionState.FAILED)
    return {
        each.address.rpartition(":")[0].strip("[]"): f"{each.address}: {each.last_error}"
        for each in connections
        if each.state in wanted and each.last_error
    }
