"""Leads the node to the mode of encryption that was chosen for all nodes."""

from __future__ import annotations

import logging
import time

from weave_model.errors import Conflict, NotReady
from weave_model.peer import PeerName
from weave_router.core.chosen_mode import Said, StoredMode, choose, latest, next_mode
from weave_router.core.encryption import Mode
from weave_router.node.node import Node
from weave_router.problems import Problem

# Of two choices the later one counts. One from the far future would end all others, so it does not
# count at all. Clocks may differ by this much.
_AHEAD_MS = 24 * 3600 * 1000

log = logging.getLogger(__name__)


class ModeKeeper:
    """Sets `mode` and `choice` of `node.encryption`. Belongs to one event loop.

    The option of the router is the mode of its first start. If a later start has another option,
    that is a new choice.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._facts = node.encryption
        self._option = self._followed = node.encryption.mode

    def restore(self, stored: StoredMode | None) -> None:
        """Continues where the last process of the router ended."""
        if stored is not None:
            self._facts.change_mode(stored.mode)
            self._facts.choose(stored.choice)
            self._followed = stored.option

    @property
    def stored(self) -> StoredMode:
        """What the next process needs."""
        return StoredMode(self._facts.mode, self._followed, self._facts.choice)

    def why_not_followed(self) -> str:
        """Not empty while the option `on` counts, and this node has no key yet. A rollout waits for
        this. The mode itself becomes `on` only when all nodes can encrypt."""
        facts = self._facts
        counts = self._option is not self._followed or facts.chosen is Mode.ON
        has_key = facts.mode is not Mode.OFF and bool(facts.keys.public)
        is_open = self._option is Mode.ON and counts and not has_key
        return "encryption is on: waiting for a WireGuard device, or for sleeve" if is_open else ""

    def choose(self, mode: Mode) -> None:
        """Chooses a mode for all nodes. Raises Conflict or NotReady."""
        if mode is not Mode.OFF:
            if self._node.settings.direct:
                raise Conflict("this node sends packets without a tunnel: turn `direct` off first")
            if reason := self._node.cannot_encrypt():
                raise Conflict(reason)
            if self._facts.secrets == () or self._facts.keys.are_frozen:
                raise Conflict("the mesh has no secret: set WEAVE_PASSWORD on all nodes first")
        if not self._node.mesh.knows_endpoints:
            raise NotReady("the other nodes are not known yet: wait until this node is ready")
        self._learn_choice()
        self._choose(mode)
        self._node.on_change()

    def step(self) -> bool:
        """Takes the next step to the chosen mode, if it costs no packet. True: the mode changed."""
        node, facts = self._node, self._facts
        if not node.mesh.knows_endpoints or node.mesh.peers is None:
            return False
        self._learn_choice()
        if self._option is not self._followed:
            # The documents of other nodes have told the latest choice, so this one counts more.
            self._choose(self._option)
        if facts.choice is None or self._is_kept_off(facts.choice.mode):
            return False
        others = [self._said(peer.name) for peer in node.others]
        before = facts.mode
        facts.change_mode(next_mode(before, facts.chosen, others, sends_clear=node.sends_clear))
        if facts.mode is not before:
            log.info("encryption: %s", facts.mode.value, extra={"chosen": facts.chosen.value})
        return facts.mode is not before

    def _choose(self, mode: Mode) -> None:
        self._facts.choose(choose(mode, _now_ms(), self._facts.choice))
        self._followed = self._option

    def _learn_choice(self) -> None:
        limit = _now_ms() + _AHEAD_MS
        published = (endpoint.choice for endpoint in self._node.mesh.endpoints.values())
        credible = [choice for choice in published if choice is not None and choice.at_ms <= limit]
        self._facts.choose(latest([self._facts.choice, *credible]))

    def _is_kept_off(self, chosen: Mode) -> bool:
        """A node stays `off` if encryption would contradict an option, or stop its pods. It
        waits until it knows its MTU."""
        node = self._node
        is_leaving_off = self._facts.mode is Mode.OFF and chosen is not Mode.OFF
        direct = "this node sends packets without a tunnel: turn `direct` off"
        reason = (direct if node.may_be_direct else node.cannot_encrypt()) if is_leaving_off else ""
        text = f"the mode of encryption for all nodes is `{chosen}`, but {reason}"
        problem = Problem("not-encrypted", text, stops_pods=self._facts.is_required(self._option))
        node.problems.tell("encryption mode", [problem] if reason else [])
        return bool(reason) or (is_leaving_off and not node.mtu)

    def _said(self, peer: PeerName) -> Said:
        endpoint = self._node.mesh.endpoints.get(peer)
        if endpoint is None:
            return Said(None, sends_clear=True)
        return Said(endpoint.offer.mode, sends_clear=endpoint.sends_clear)


def _now_ms() -> int:
    return int(time.time() * 1000)
