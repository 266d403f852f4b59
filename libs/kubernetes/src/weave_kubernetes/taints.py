"""Adds a taint to a Node, or removes it. Those of other programs stay."""

from __future__ import annotations

from collections.abc import Callable
from http import HTTPStatus

from weave_kubernetes.api import ApiClient, ApiRefused, Object

# On a Node that cannot add pods. The condition NetworkUnavailable would also keep pods away, but
# load balancers and autoscalers would take it for a fault of the running ones.
NOT_READY = "weave-net.io/not-ready"
_ATTEMPTS = 5


async def set_taint(
    api: ApiClient,
    node: str,
    key: str,
    *,
    is_wanted: bool,
    unless: Callable[[Object], bool] = lambda _: False,
) -> bool:
    """Returns whether the Node has changed. A new taint has the effect NoSchedule.

    `unless` tells from the Node that it must not have the taint. Raises ApiAway and ApiRefused.
    """
    for _ in range(_ATTEMPTS - 1):
        try:
            return await _set_once(api, node, key, unless, is_wanted=is_wanted)
        except ApiRefused as error:
            if error.status != HTTPStatus.CONFLICT:
                raise
    return await _set_once(api, node, key, unless, is_wanted=is_wanted)


async def _set_once(
    api: ApiClient, node: str, key: str, unless: Callable[[Object], bool], *, is_wanted: bool
) -> bool:
    path = f"/api/v1/nodes/{node}"
    found = await api.request("GET", path)
    is_wanted = is_wanted and not unless(found)
    present = (found.get("spec") or {}).get("taints") or []
    others = [taint for taint in present if taint.get("key") != key]
    if (others != present) is is_wanted:
        return False
    taints = [*others, {"key": key, "effect": "NoSchedule"}] if is_wanted else others
    # With the version the server refuses the patch if the taints have changed since.
    metadata = {"resourceVersion": found["metadata"]["resourceVersion"]}
    patch = {"metadata": metadata, "spec": {"taints": taints}}
    await api.request("PATCH", path, patch, kind="application/merge-patch+json")
    return True
