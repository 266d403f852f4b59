"""How the nodes of a large cluster confirm an uninstall: each creates a ConfigMap of its own.

A key in the shared ConfigMap would send all of it to all nodes each time, and fill it. The shared
one owns the receipts, so Kubernetes deletes them with it.
"""

from __future__ import annotations

import hashlib
from http import HTTPStatus

from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, with_query
from weave_runtime.rpc.coordination import CoordinationAwayError

DONE_PREFIX = "uninstalled/"
# A demand that asks for receipts is this word, and the UID of the shared ConfigMap. Agents of
# earlier releases answer it with a key.
_WORD = b"receipts-1 "
_LABEL = "weave-net.io/uninstall"


def demand_for(uid: str) -> bytes:
    """The value of the key `uninstall` that asks for receipts."""
    return _WORD + uid.encode()


def is_wanted(demand: bytes, key: str = DONE_PREFIX) -> bool:
    """Whether a receipt takes the place of this key of Coordination."""
    return demand.startswith(_WORD) and key.startswith(DONE_PREFIX)


async def write(api: ApiClient, folder: str, owner: str, demand: bytes, key: str) -> None:
    """Idempotent. Raises CoordinationAwayError."""
    kind = {"apiVersion": "v1", "kind": "ConfigMap"}
    metadata = {
        "name": f"{owner}-clean-{hashlib.sha256(demand + key.encode()).hexdigest()[:20]}",
        "labels": {_LABEL: _uid(demand)},
        "ownerReferences": [{**kind, "name": owner, "uid": _uid(demand)}],
    }
    try:
        await api.request("POST", folder, {**kind, "metadata": metadata, "data": {"key": key}})
    except (ApiAway, ApiRefused) as error:
        if isinstance(error, ApiAway) or error.status != HTTPStatus.CONFLICT:
            raise CoordinationAwayError(str(error)) from error


async def read(api: ApiClient, folder: str, demand: bytes) -> list[str]:
    """The keys that have a receipt. Raises ApiAway and ApiRefused."""
    if not is_wanted(demand):
        return []
    path = with_query(folder, {"labelSelector": f"{_LABEL}={_uid(demand)}"})
    keys, _ = await api.list_as(path, lambda item: (item.get("data") or {}).get("key", ""))
    return keys


def _uid(demand: bytes) -> str:
    return demand.removeprefix(_WORD).decode(errors="replace")
