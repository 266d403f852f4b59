"""Lists the kinds that grow with the cluster by `kubectl get --raw`.

`kubectl get -o json` decodes and encodes each object, which takes seconds for 500 agents.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

KINDS = ("events", "nodes", "pods", "services")
_PAGE = 1000


def is_possible(config: str, context: str, cluster: str, server: str) -> bool:
    """Whether the URL of the API server is known to have no path, which `--raw` would drop.

    `config` is the output of `kubectl config view`, and the others are the user's options.
    """
    try:
        found = json.loads(config)
        contexts = {each["name"]: each["context"] for each in found["contexts"] or ()}
        name = cluster or contexts[context or found["current-context"]]["cluster"]
        url = urlsplit(
            server or {e["name"]: e["cluster"] for e in found["clusters"]}[name]["server"]
        )
    except ValueError, KeyError, TypeError:
        return False
    return bool(url.netloc) and not url.path.strip("/")


def read(
    get: Callable[[str], str], kind: str, namespace: str, labels: str, fields: str
) -> list[dict[str, Any]]:
    """Returns the objects as `kubectl get` prints them. `get` returns the text at a path."""
    within = f"namespaces/{quote(namespace, safe='')}/" if namespace and kind != "nodes" else ""
    query = {"labelSelector": labels, "fieldSelector": fields, "limit": _PAGE}
    items: list[dict[str, Any]] = []
    while True:
        page = json.loads(get(f"/api/v1/{within}{kind}?{urlencode(query)}"))
        for item in page["items"] or ():
            item["metadata"].pop("managedFields", None)
            items.append({"apiVersion": "v1", "kind": page["kind"].removesuffix("List"), **item})
        query["continue"] = page["metadata"].get("continue", "")
        if not query["continue"]:
            return items
