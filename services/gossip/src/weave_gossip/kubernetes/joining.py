"""Decides whether a new gossip process has joined the mesh of its cluster. No I/O."""

from __future__ import annotations

from collections.abc import Collection

_NAMES = 5


class Joining:
    """A rollout waits for this, so a wrong secret or cluster id stops at the first node.

    The proof is needed once. Otherwise that node would also take the readiness of its peers, and
    Kubernetes replaces agents that are not ready at once.
    """

    def __init__(self) -> None:
        self.has_joined = False

    def why_not(self, reached: int, unreached: Collection[str]) -> str:
        """`reached`: peers of the mesh, with this one. `unreached`: other Nodes that work."""
        self.has_joined = self.has_joined or reached > len(unreached)
        if self.has_joined:
            return ""
        more = f" and {len(unreached) - _NAMES} more" if len(unreached) > _NAMES else ""
        names = ", ".join(sorted(unreached)[:_NAMES])
        return f"no mesh link leads to {names}{more}: `weave status connections` says why"
