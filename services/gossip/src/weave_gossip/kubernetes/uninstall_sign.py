"""The sign that an operator has asked for an uninstall: a condition in the DaemonSet's status.

Each agent can write the ConfigMap, but only read the DaemonSet. So the key `uninstall` counts only
if the condition repeats its value. No manifest or backup carries a status to another DaemonSet.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from http import HTTPStatus

from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, Object
from weave_kubernetes.pauses import Pauses
from weave_kubernetes.survey import UNINSTALL_CONDITION
from weave_model.errors import StartError
from weave_runtime.rpc.coordination import Entry
from weave_runtime.tasks.retried import Retried

log = logging.getLogger(__name__)

# Each new value of the key makes all nodes read the DaemonSet.
PAUSE_S = 5.0


class UninstallSign:
    """The DaemonSet and the ConfigMap have the same `name`. `demand` is the last seen entry."""

    def __init__(self, api: ApiClient, namespace: str, name: str) -> None:
        self.demand: Entry | None = None
        self._api = api
        self._namespace = namespace
        self._name = name
        self._path = f"/apis/apps/v1/namespaces/{namespace}/daemonsets/{name}"
        self._confirmed: bytes | None = None
        self._changed = asyncio.Event()

    async def give(self, demand: bytes) -> None:
        """Confirms a value before it is written. Empty: none. Raises ApiAway and StartError."""
        status = str(bool(demand))
        condition = {"type": UNINSTALL_CONDITION, "status": status, "message": demand.decode()}
        condition["lastTransitionTime"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        patch = {"status": {"conditions": [condition]}}
        kind = "application/strategic-merge-patch+json"
        try:
            await self._api.request("PATCH", f"{self._path}/status", patch, kind=kind)
        except ApiRefused as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise StartError(
                    f"cannot mark the DaemonSet for the uninstall ({error}): "
                    "use the chart or weave-net-uninstall.yaml of this image's version"
                ) from error

    def see(self, demand: Entry | None) -> bool:
        """Takes the entry of the key. Returns whether it is confirmed, as far as is known."""
        if demand != self.demand:
            self.demand = demand
            self._changed.set()
        return demand is not None and demand.value == self._confirmed

    async def check(self, confirmed: Callable[[Entry], None]) -> None:
        """Compares each new entry with the sign, until cancelled."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            if (demand := self.demand) is None:
                continue
            agents = await self._read()
            if demand.value not in _values(agents):
                await self._warn(agents, demand)
                await asyncio.sleep(PAUSE_S)
            elif demand == self.demand:
                self._confirmed = demand.value
                confirmed(demand)

    async def _read(self) -> Object:
        pauses = Pauses(PAUSE_S)
        with Retried("check a request to uninstall") as checking:
            while True:
                try:
                    return await self._api.request("GET", self._path)
                except (ApiAway, ApiRefused) as error:
                    if isinstance(error, ApiRefused) and error.status == HTTPStatus.NOT_FOUND:
                        return {}
                    checking.failed(error)
                    await asyncio.sleep(pauses.next_s())

    async def _warn(self, agents: Object, demand: Entry) -> None:
        text = (
            f"the ConfigMap {self._name} has the key 'uninstall', but the DaemonSet does not "
            "confirm it, so nothing is uninstalled. To uninstall, use the chart or "
            "weave-net-uninstall.yaml of the running version. Otherwise delete the key: "
            "after a rollback, agents of an earlier release would obey it"
        )
        log.warning("%s", text)
        moment = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")  # noqa: TID251 - wall clock is meant
        event = {
            # All nodes choose the same name, so only the first one creates the Event.
            "metadata": {"name": f"{self._name}.{hashlib.sha256(demand.value).hexdigest()[:16]}"},
            "involvedObject": {
                "apiVersion": "apps/v1",
                "kind": "DaemonSet",
                "namespace": self._namespace,
                "name": self._name,
                "uid": agents.get("metadata", {}).get("uid", ""),
            },
            "type": "Warning",
            "reason": "WeaveUninstallIgnored",
            "message": text,
            "source": {"component": "weave-net"},
            "lastTimestamp": moment,
        }
        with suppress(ApiAway, ApiRefused):
            await self._api.request("POST", f"/api/v1/namespaces/{self._namespace}/events", event)


def _values(agents: Object) -> list[bytes]:
    return [
        each.get("message", "").encode()
        for each in (agents.get("status") or {}).get("conditions") or ()
        if (each.get("type"), each.get("status")) == (UNINSTALL_CONDITION, "True")
    ]
