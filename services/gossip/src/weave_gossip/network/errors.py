"""These errors end a link or a TCP path."""

from __future__ import annotations

from typing import TYPE_CHECKING

from weave_model.errors import NotReady

if TYPE_CHECKING:
    from weave_gossip.core.messages import Refusal


class LinkError(Exception):
    """A link ended or did not come up. `told_by_peer`: the reason comes from the other side."""

    def __init__(self, refusal: Refusal, *, told_by_peer: bool = False) -> None:
        super().__init__(refusal.reason)
        self.refusal = refusal
        self.told_by_peer = told_by_peer


class NoTcpPath(NotReady):
    """A peer cannot be reached by a TCP path. The text says why."""
