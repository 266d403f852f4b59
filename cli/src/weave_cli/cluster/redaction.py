"""Keeps secrets out of a bug report. Of an object only known fields stay. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

from weave_kubernetes.answers import Object
from weave_kubernetes.migration import ANNOTATION
from weave_kubernetes.objects import pod_spec
from weave_runtime.configuration.variable_names import HARMLESS

HIDDEN = "REDACTED"
_METADATA = ("name", "namespace", "labels", "creationTimestamp", "deletionTimestamp")
_POD = ("nodeName", "nodeSelector", "affinity", "tolerations", "securityContext")
_CONTAINER = ("name", "image", "resources", "securityContext")
_PATTERNS = (
    # The user and password of a URL, the key of the web UI, and assignments.
    r"(://)[^\s/\"]+(?=@)",
    r"(http://127\.0\.0\.1:\d+/)[\w-]{16,}",
    r"(?i)((?:password|token|secret|api[_-]?key)=|bearer )[^\s\"&\\]+",
)
# A shorter value, such as `false`, is also a part of harmless text.
_SHORTEST = 6


def reduced(item: Object) -> Object:
    """An object without annotations, commands, volumes, and values of unknown variables."""
    metadata = _only(item["metadata"], _METADATA)
    metadata["annotations"] = {
        key: value if key == ANNOTATION else HIDDEN
        for key, value in item["metadata"].get("annotations", {}).items()
    }
    if item["kind"] not in ("Pod", "DaemonSet"):
        return item | {"metadata": metadata}
    spec = _only(pod_spec(item), _POD)
    spec["containers"] = [
        _only(each, _CONTAINER) | {"env": dict(map(_variable, each.get("env", ())))}
        for each in _containers(item)
    ]
    return item | {"metadata": metadata, "spec": spec}


def hidden_values(pods: Iterable[Object]) -> list[str]:
    """The values of variables that `reduced` hides. A log may repeat them."""
    values = {
        each["value"]
        for pod in pods
        for container in _containers(pod)
        for each in container.get("env", ())
        if len(each.get("value", "")) >= _SHORTEST and each["name"] not in HARMLESS
    }
    return list(values)


def scrubbed(text: str, values: Iterable[str]) -> str:
    """The text without these values, and without what looks like a credential."""
    # All are found first, because one replacement can break the match of another.
    spans = [found.span() for each in values for found in re.finditer(re.escape(each), text)]
    spans += ((found.end(1), found.end()) for p in _PATTERNS for found in re.finditer(p, text))
    kept, at = [], 0
    for start, end in sorted(spans):
        if start >= at:
            kept.append(text[at:start])
        at = max(at, end)
    return HIDDEN.join([*kept, text[at:]])


def _containers(item: Object) -> list[Object]:
    spec = pod_spec(item)
    return [*spec.get("initContainers", ()), *spec["containers"]]


def _variable(each: Object) -> tuple[str, Any]:
    value = each.get("value", "") if each["name"] in HARMLESS else HIDDEN
    return each["name"], each.get("valueFrom", value)


def _only(item: Object, keys: Iterable[str]) -> Object:
    return {key: item[key] for key in keys if key in item}
