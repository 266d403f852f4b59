"""Adds the taint of weave-net to a Node, or removes it. Those of other programs stay."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any

from weave_kubernetes.api import ApiClient, ApiRefused, Object

# On a Node that cannot add pods. The condition NetworkUnavailable would also keep pods away, but
# load balancers and autoscalers would take it for a fault of the running ones.
NOT_READY = "weave-net.io/not-ready"
# The value of that taint if it has another key. So any agent, the uninstall and the admission
# policy know it after the key has changed again.
MARK = "weave-net.io"
_KEY = re.compile(
    r"([a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?/)?[A-Za-z0-9]([\w.-]{0,61}[A-Za-z0-9])?", re.ASCII
)
# Such as node.kubernetes.io/unschedulable and node-role.kubernetes.io/control-plane.
_OF_KUBERNETES = re.compile(r"node[a-z.-]*\.kubernetes\.io/")
_ATTEMPTS = 5


def parse_key(text: str) -> str:
    """Reads the key of a taint that agents may add and remove. Raises ValueError."""
    if not _KEY.fullmatch(text) or _OF_KUBERNETES.match(text):
        raise ValueError("expected the key of a taint that Kubernetes itself does not use")
    return text


def is_not_ready(taint: Mapping[str, Any]) -> bool:
    """Whether an agent has added it, with any key."""
    return taint.get("key") == NOT_READY or taint.get("value") == MARK


async def set_not_ready(
    api: ApiClient,
    node: str,
    key: str = NOT_READY,
    *,
    is_wanted: bool,
    unless: Callable[[Object], bool] = lambda _: False,
) -> bool:
    """Also removes the taint under former keys. Returns whether the Node has changed.

    `unless` tells from the Node that it must not have the taint. Raises ApiAway and ApiRefused.
    """
    own = {"key": key, "effect": "NoSchedule"} | ({} if key == NOT_READY else {"value": MARK})

    def wanted(found: Object) -> list[Object]:
        needed = [own] if is_wanted and not unless(found) else []
        kept = [
            t for t in _taints(found) if t in needed or not (is_not_ready(t) or t.get("key") == key)
        ]
        return kept + [each for each in needed if each not in kept]

    return await _set(api, node, wanted)


async def remove_taint(api: ApiClient, node: str, key: str) -> None:
    """Raises ApiAway and ApiRefused."""
    await _set(api, node, lambda found: [t for t in _taints(found) if t.get("key") != key])


async def _set(api: ApiClient, node: str, wanted: Callable[[Object], list[Object]]) -> bool:
    for _ in range(_ATTEMPTS - 1):
        try:
            return await _set_once(api, node, wanted)
        except ApiRefused as error:
            if error.status != HTTPStatus.CONFLICT:
                raise
    return await _set_once(api, node, wanted)


async def _set_once(api: ApiClient, node: str, wanted: Callable[[Object], list[Object]]) -> bool:
    path = f"/api/v1/nodes/{node}"
    found = await api.request("GET", path)
    taints = wanted(found)
    if taints == _taints(found):
        return False
    # With the version the server refuses the patch if the taints have changed since.
    metadata = {"resourceVersion": found["metadata"]["resourceVersion"]}
    patch = {"metadata": metadata, "spec": {"taints": taints}}
    await api.request("PATCH", path, patch, kind="application/merge-patch+json")
    return True


def _taints(node: Object) -> list[Object]:
    return list((node.get("spec") or {}).get("taints") or ())
