"""Leads the node through a change of the WireGuard keys of all nodes."""

from __future__ import annotations

import logging
import time

from weave_model.errors import Conflict
from weave_router.core.encryption import Mode
from weave_router.core.key_change import MAX_KEY_ROUND, Progress, following
from weave_router.node.node import Node

_MAX_NAMED = 3
# How long the old device stays after the last packet to it: others may still be in flight.
_IN_FLIGHT_S = 2.0

log = logging.getLogger(__name__)


class KeyKeeper:
    """Leads `node.encryption.keys` through each change. Belongs to one event loop."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._facts = node.encryption
        # When the old device was no longer needed.
        self._free_since: float | None = None

    def rotate(self) -> None:
        """Begins to change the keys of all nodes. Raises Conflict."""
        facts, mesh = self._facts, self._node.mesh
        if facts.mode is Mode.OFF or not facts.keys.public:
            raise Conflict("this node does not encrypt packets, so it has no keys to change")
        if facts.keys.are_frozen:
            raise Conflict("the mesh has no secret: set WEAVE_PASSWORD on all nodes first")
        if facts.keys.round >= MAX_KEY_ROUND:
            raise Conflict(
                "the number of changes is at its limit: turn encryption off, and boot all nodes"
            )
        late = [
            mesh.title(peer)
            for peer, endpoint in mesh.endpoints.items()
            if peer in mesh.present
            and endpoint.offer.key
            and endpoint.offer.progress != Progress(facts.keys.round)
        ]
        if facts.keys.is_changing or late:
            where = ", ".join(late[:_MAX_NAMED]) or "this node"
            raise Conflict(
                f"the last change of keys has not finished on {where}: wait until it has"
            )
        facts.keys.begin(facts.keys.round, is_changing=True)
        self._node.on_change()

    def step(self) -> bool:
        """Takes the next step of a change, if it costs no packet. True: there was one."""
        facts, mesh = self._facts, self._node.mesh
        if facts.is_pending or facts.keys.are_frozen or not mesh.knows_endpoints:
            return False
        others = {
            peer: endpoint.offer.progress
            for peer, endpoint in mesh.endpoints.items()
            if endpoint.offer.key and peer != self._node.own.name
        }
        connected = [others.get(peer) for peer in facts.keys.connected]
        before, after = facts.progress, following(facts.progress, others.values(), connected)
        if before == after:
            self._free_since = None
            return False
        if before.is_changing and not self._has_waited():
            return False
        facts.keys.begin(after.round, is_changing=after.is_changing)
        if before.round != after.round:
            facts.take_next_keys(has_device=after.round in before.rounds)
            self._free_since = None
        log.info("encryption: %s", "changing keys" if after.is_changing else "keys have changed")
        return True

    def _has_waited(self) -> bool:
        now = time.monotonic()
        if self._free_since is None:
            self._free_since = now
        return now - self._free_since >= _IN_FLIGHT_S
