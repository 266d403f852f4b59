"""Tells the operator which peers get no encrypted packets, and why."""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from weave_model.peer import PeerName
from weave_router.core.encryption import Mode
from weave_router.core.unencrypted import Reason
from weave_router.node.node import Node
from weave_router.paths.path_status import why_not_encrypted
from weave_router.problems import Problem

# A change of the mode, or the start of a peer, takes less time.
PATIENCE_S = 30.0
_MAX_NAMED = 3

log = logging.getLogger(__name__)


class ReasonKeeper:
    """Logs one line for each peer, and keeps one problem for each reason. Belongs to one event
    loop."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._since: dict[PeerName, float] = {}
        self._told: dict[PeerName, Reason] = {}

    def step(self, now: float) -> None:
        """Looks at all peers. `now` is the time of the loop's clock."""
        found = dict(self._reasons())
        self._since = {peer: self._since.get(peer, now) for peer in found}
        lasting = {
            peer: reason
            for peer, reason in found.items()
            if reason is Reason.STRANGER or now - self._since[peer] >= PATIENCE_S
        }
        for peer, reason in lasting.items():
            if self._told.get(peer) is not reason:
                title = self._node.mesh.title(peer)
                log.info("->[%s]: no encrypted packets: %s", title, reason.value)
        self._told = lasting
        self._node.problems.tell("unencrypted peers", self._problems(lasting))
        self._node.problems.tell("held peers", self._held())

    def _held(self) -> Iterator[Problem]:
        """A few nodes in mode `on` must not make all others not ready."""
        node = self._node
        present = node.mesh.present - {node.own.name}
        if held := sorted(present.intersection(node.encryption.held, node.mesh.endpoints)):
            text = (
                f"no packets pass to {self._named(held)}: nodes in mode `on` accept only encrypted "
                "packets, and this node does not encrypt; see `weave encryption status`"
            )
            yield Problem("not-encrypted", text, stops_pods=2 * len(held) > len(present))

    def _reasons(self) -> Iterator[tuple[PeerName, Reason]]:
        node = self._node
        if Mode.OFF in (node.encryption.mode, node.encryption.chosen) or node.lacks():
            return
        for peer in sorted(node.mesh.present - {node.own.name}):
            reason = why_not_encrypted(node, peer)
            # A missing key of this node is a problem already.
            if reason is not None and reason is not Reason.NO_OWN_KEY:
                yield peer, reason

    def _problems(self, reasons: Mapping[PeerName, Reason]) -> Iterator[Problem]:
        peers: defaultdict[Reason, list[PeerName]] = defaultdict(list)
        for peer, reason in reasons.items():
            peers[reason].append(peer)
        for reason, names in peers.items():
            text = f"no encrypted packets pass to {self._named(names)}: {reason.value}"
            yield Problem("not-encrypted", text)

    def _named(self, peers: Sequence[PeerName]) -> str:
        named = ", ".join(map(self._node.mesh.title, peers[:_MAX_NAMED]))
        more = len(peers) - _MAX_NAMED
        return f"{named} and {more} other peers" if more > 0 else named
