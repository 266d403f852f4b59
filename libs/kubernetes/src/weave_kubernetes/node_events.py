"""Writes Events about the pod network of a Node. `kubectl describe node` shows them."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime

from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused
from weave_runtime.observability.logs import once_per
from weave_runtime.tasks.retried import Retried

log = logging.getLogger(__name__)
log.addFilter(once_per(60))

# Nodes have no namespace. Kubernetes keeps their Events in this one.
EVENTS = "/api/v1/namespaces/default/events"
COMPONENT = "weave-net"
_CONFLICT = 409


@dataclass(frozen=True, slots=True)
class Notice:
    """The content of an Event. All agents use the same `key` for what all of them see."""

    reason: str
    message: str
    is_warning: bool = False
    key: str = ""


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
