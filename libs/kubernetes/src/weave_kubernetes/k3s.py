"""How k3s was started on a node, from the annotations that it writes at each start. No I/O.

The arguments include those of its configuration files. An agent takes the settings for flannel and
for the policy controller from the server when it starts, so its own arguments do not show them.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise

from weave_kubernetes.answers import Object

_ARGUMENTS, _VARIABLES = "k3s.io/node-args", "k3s.io/node-env"


@dataclass(frozen=True, slots=True)
class Start:
    """The last start of k3s on one node. `flags` has names without dashes, in their order."""

    node: str
    is_server: bool
    flags: tuple[tuple[str, str], ...]

    def values(self, name: str) -> list[str]:
        """All values of a flag. One without a value has `true`."""
        return [value for flag, value in self.flags if flag == name]

    def value(self, name: str, default: str = "") -> str:
        """The last value counts."""
        return [default, *self.values(name)][-1]

    def is_set(self, name: str) -> bool:
        """Whether a flag has a value, other than false."""
        return self.value(name).lower() not in ("", "0", "f", "false")

    def proxy_argument(self, name: str, default: str = "") -> str:
        """What k3s passes on to kube-proxy."""
        given = (each.lstrip("-").partition("=") for each in self.values("kube-proxy-arg"))
        return [default, *(value for key, _, value in given if key == name)][-1]

    @property
    def has_flannel(self) -> bool:
        """Of a server: whether nodes that start now run flannel."""
        return self.value("flannel-backend") != "none"

    @property
    def has_policies(self) -> bool:
        """Of a server: whether nodes that start now run the policy controller."""
        return not self.is_set("disable-network-policy")


def starts(nodes: Iterable[Object]) -> list[Start]:
    """Those of the Nodes that run k3s."""
    return list(filter(None, map(start_of, nodes)))


def start_of(node: Object) -> Start | None:
    """None if the Node has no readable annotation of k3s."""
    annotations = node["metadata"].get("annotations") or {}
    try:
        words = [str(word) for word in json.loads(annotations[_ARGUMENTS])]
        folder = json.loads(annotations.get(_VARIABLES, "{}")).get("K3S_DATA_DIR", "")
    except KeyError, ValueError, TypeError, AttributeError:
        return None
    # Some releases set the variable themselves, to the folder of their programs.
    flags = [("data-dir", str(folder).partition("/data/")[0])] if folder else []
    for word, following in pairwise([*words, "-"]):
        if word.startswith("-"):
            has_value = not following.startswith("-") or word.endswith("-arg")
            name = "data-dir" if word == "-d" else word.lstrip("-")
            flags.append((name, following if has_value else "true"))
    role = next((word for word in words if word in ("server", "agent")), "")
    return Start(node["metadata"]["name"], role == "server", tuple(flags))
