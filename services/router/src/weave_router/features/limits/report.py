"""Names the pods that have hit a limit in the last minute, as problems of the node."""

from __future__ import annotations

import time
from collections.abc import Callable

from weave_model.prefix import Prefix, address_text
from weave_router.node.node import Node
from weave_router.node.problems import FeatureKind, Problem

PROBLEM = FeatureKind("limit")
REMEDIES = {PROBLEM: "Find out why that pod needs so much, or raise the limit"}
SHOWN_S = 60.0
# For each limit. Status, logs and the mesh carry each problem.
MOST_NAMED = 5


class LimitReport:
    """Each `text` follows the name of a pod, and has the remedy. Belongs to the event loop."""

    def __init__(self, node: Node, clock: Callable[[], float] = time.monotonic) -> None:
        self._node = node
        self._clock = clock
        # By text and name: the time of the last hit.
        self._hits: dict[str, dict[str, float]] = {}

    def of_link(self, link: str, text: str) -> None:
        """Notes a hit of the pod with this host end, if it still exists."""
        if record := self._node.attachments.of_link(link):
            pod = record.attachment.workload
            self._note(f"pod {pod.namespace}/{pod.name}" if pod.name else str(record.key), text)

    def of_address(self, address: Prefix, text: str) -> None:
        """Notes a hit of a pod of any node."""
        if link := self._node.attachments.link_of(address):
            self.of_link(link, text)
            return
        mesh, name = self._node.mesh, address_text(address.to_bytes())
        ring = (mesh.rings or {}).get(address.family)
        if ring and ring.universe.contains(address) and (owner := ring.owner_of(address)):
            name += f" of node {mesh.nicknames.get(owner) or owner}"
        self._note(name, text)

    def of_node(self, text: str) -> None:
        """Notes a hit of the host itself."""
        self._note("the host itself", text)

    def refresh(self) -> None:
        """Forgets old hits, and tells the others."""
        since = self._clock() - SHOWN_S
        self._hits = {
            text: {name: at for name, at in names.items() if at > since}
            for text, names in self._hits.items()
        }
        texts = (f"{name} {text}" for text, names in self._hits.items() for name in names)
        self._node.problems.tell("limits", [Problem(PROBLEM, text) for text in texts])

    def _note(self, name: str, text: str) -> None:
        names = self._hits.setdefault(text, {})
        if name not in names and len(names) >= MOST_NAMED:
            name = "at least one more pod"
        is_new, names[name] = name not in names, self._clock()
        if is_new:
            self.refresh()
