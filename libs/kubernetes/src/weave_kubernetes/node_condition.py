"""Tells Kubernetes that the pod network of a Node works."""

from __future__ import annotations

from datetime import UTC, datetime

from weave_kubernetes.api import ApiClient
from weave_kubernetes.survey import NODES, SERVED_MESSAGE, WORKS, served_since

TYPE = "NetworkUnavailable"


async def report_served(api: ApiClient, node: str) -> None:
    """Sets the condition to False. Idempotent. Raises ApiAway and ApiRefused."""
    path = f"{NODES}/{node}"
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")  # noqa: TID251 - wall clock is meant
    condition = {
        "type": TYPE,
        "status": "False",
        "reason": WORKS,
        "message": SERVED_MESSAGE,
        "lastHeartbeatTime": now,
        "lastTransitionTime": served_since(await api.request("GET", path)) or now,
    }
    changes = {"status": {"conditions": [condition]}}
    kind = "application/strategic-merge-patch+json"
    await api.request("PATCH", f"{path}/status", changes, kind=kind)
