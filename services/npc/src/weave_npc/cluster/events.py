"""Events at policies: what `kubectl describe networkpolicy` shows."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from dataclasses import dataclass
from datetime import UTC, datetime
from hashlib import blake2b

from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused
from weave_npc.cluster.objects import PolicyObject
from weave_policy import cluster_policy, network_policy
from weave_runtime.observability.logs import once_per
from weave_runtime.tasks.retried import Retried

log = logging.getLogger(__name__)
log.addFilter(once_per(60))

COMPONENT = "weave-net"
_API_VERSIONS = {
    network_policy.KIND: network_policy.API_VERSION,
    cluster_policy.KIND: cluster_policy.API_VERSION,
}
# Kubernetes keeps the Events of objects without a namespace here.
_OF_CLUSTER = "default"
_CONFLICT = 409
_MESSAGE_CHARACTERS = 1000
_WAITING = 1000
# The Events of one tenant delay those of others by ten seconds at most.
_WAITING_OF_A_NAMESPACE = 50
# A policy that changes in a loop must not fill the API server with Events.
_PAUSE_S = 0.2
_RETRY_S = 10.0


@dataclass(frozen=True, slots=True)
class Notice:
    """One Event. If several nodes report the same `occasion`, only the first Event is created."""

    about: PolicyObject
    reason: str
    message: str
    occasion: str
    is_warning: bool = True
    # Empty: the version that npc enforces.
    api_version: str = ""


class EventWriter:
    """Writes Events one by one. Those that the API server refuses are lost."""

    def __init__(self, api: ApiClient, node: str) -> None:
        self._api = api
        self._node = node
        self._waiting: deque[Notice] = deque(maxlen=_WAITING)
        self._some = asyncio.Event()
        self._work = Retried("write Events", lapses=True)

    def tell(self, notice: Notice) -> None:
        """Takes a notice. Never blocks. If there are too many, the oldest are dropped."""
        namespace = notice.about.ref.namespace
        own = [each for each in self._waiting if each.about.ref.namespace == namespace]
        if namespace and len(own) >= _WAITING_OF_A_NAMESPACE:
            self._waiting.remove(own[0])
        self._waiting.append(notice)
        self._some.set()

    async def run(self) -> None:
        """Writes until it is cancelled."""
        with self._work:
            await self._write_all()

    async def _write_all(self) -> None:
        while True:
            await self._some.wait()
            while self._waiting:
                notice = self._waiting.popleft()
                try:
                    await self._write(notice)
                    await asyncio.sleep(_PAUSE_S)
                except ApiAway as error:
                    log.warning("an Event waits: %s", error)
                    self._waiting.appendleft(notice)
                    await asyncio.sleep(_RETRY_S)
            self._some.clear()

    async def _write(self, notice: Notice) -> None:
        namespace = notice.about.ref.namespace or _OF_CLUSTER
        path = f"/api/v1/namespaces/{namespace}/events"
        try:
            await self._api.request("POST", path, self._event(notice, namespace))
        except ApiRefused as error:
            if error.status != _CONFLICT:
                self._work.failed(error)
                return
        self._work.succeeded()

    def _event(self, notice: Notice, namespace: str) -> dict[str, object]:
        ref, uid, generation, served = notice.about
        moment = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")  # noqa: TID251 - wall clock is meant
        same = f"{ref} {uid} {generation} {notice.reason} {notice.occasion}"
        suffix = blake2b(same.encode(), digest_size=8).hexdigest()
        version = notice.api_version or served or _API_VERSIONS[ref.kind]
        about = {"apiVersion": version, "kind": ref.kind, "name": ref.name}
        about |= {"uid": uid} | ({"namespace": namespace} if ref.namespace else {})
        return {
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": f"{COMPONENT}.{suffix}", "namespace": namespace},
            "involvedObject": about,
            "type": "Warning" if notice.is_warning else "Normal",
            "reason": notice.reason,
            "message": notice.message[:_MESSAGE_CHARACTERS],
            "source": {"component": COMPONENT, "host": self._node},
            "reportingComponent": COMPONENT,
            "reportingInstance": self._node,
            "firstTimestamp": moment,
            "lastTimestamp": moment,
            "count": 1,
        }
