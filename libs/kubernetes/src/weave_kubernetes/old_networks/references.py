"""The variables and words of a container, with the values that stand in other objects. No I/O."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from weave_kubernetes.objects import containers
lazy from weave_kubernetes.answers import Object

# Gives the ConfigMaps or Secrets of a kind and a name: one or none. None: they may not be read.
type Lookup = Callable[[str, str], list[Object] | None]

_KINDS = {"configMap": "configmaps", "secret": "secrets"}


@dataclass(frozen=True, slots=True)
class Started:
    """What a program gets. `unread` are the variables whose value is not known, or `envFrom`."""

    variables: Mapping[str, str]
    words: str
    unread: frozenset[str]


def with_image(item: Object, name: str) -> Object:
    """Returns the container of a pod or a DaemonSet that runs this image. Empty: it has none.

    Only the last part of the repository counts. Mirrors add a prefix, and old images the
    architecture.
    """
    image = re.compile(rf"(^|[/-]){name}(-(amd64|arm64|arm))?([:@][^/]*)?$")
    return next((each for each in containers(item) if image.search(each.get("image", ""))), {})


def has_image(item: Object, pattern: str) -> bool:
    """Tells whether any part of an image of a pod or a DaemonSet matches."""
    return any(re.search(pattern, each.get("image", "")) for each in containers(item))


def started(container: Object, lookup: Lookup) -> Started:
    """Follows the rules of the kubelet."""
    values: dict[str, str] = {}
    unread = set()
    for entry in container.get("envFrom", ()):
        data, _ = _referred(entry, "Ref", lookup)
        values |= {entry.get("prefix", "") + key: value for key, value in (data or {}).items()}
        if data is None:
            unread.add("envFrom")
    for entry in container.get("env", ()):
        name = entry["name"]
        if "valueFrom" not in entry:
            values[name] = _expanded(entry.get("value", ""), values)
            continue
        data, reference = _referred(entry["valueFrom"], "KeyRef", lookup)
        if data is not None and reference.get("key") in data:
            values[name] = data[reference["key"]]
        elif data is None or not reference.get("optional"):
            unread.add(name)
    words = " ".join([*container.get("command", ()), *container.get("args", ())])
    return Started(values, _expanded(words, values), frozenset(unread))


def flags(words: str) -> dict[str, str]:
    """The options of a Go program. The last one counts, and one without a value is `true`."""
    found = re.findall(r"(?<!\S)--?([a-z][a-z0-9-]*)(=\S*| +[^-\s]\S*)?", words)
    return {name: value[1:].strip(" '\"") if value else "true" for name, value in found}


def is_true(value: str | None) -> bool:
    """Reads the value of an option as a Go program does."""
    return value is not None and value.lower() not in ("", "0", "f", "false")


def _referred(source: Object, suffix: str, lookup: Lookup) -> tuple[dict[str, str] | None, Object]:
    for word, kind in _KINDS.items():
        if reference := source.get(word + suffix):
            found = lookup(kind, reference["name"])
            if found is None:
                break
            data = (found[0].get("data") or {}) if found else {}
            if kind == "secrets":
                data = {k: base64.b64decode(v or "").decode("latin-1") for k, v in data.items()}
            return data, reference
    return None, {}


def _expanded(text: str, values: Mapping[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda found: values.get(found[1], found[0]), text)
