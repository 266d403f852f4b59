"""Logs how the paths change, and reports their problems. It only reads `node.paths`."""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence

from weave_model.peer import PeerName
from weave_router.core.changes.keys import changed, replaced
from weave_router.core.encryption import Mode, Stage
from weave_router.core.paths.decision import Snapshot
from weave_router.core.paths.liveness import State
from weave_router.core.paths.path_choice import describe
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.peer_path import PeerPath
from weave_router.core.rules.closed_ports import SPARE_PORT
from weave_router.core.trust import Trust
from weave_router.core.unencrypted import Reason
from weave_router.node.node import Node
from weave_router.node.problems import Problem

# A change of the mode, or the start of a peer, takes less time.
PATIENCE_S = 30.0
# If more paths change in the same way, they have one cause, and the log counts them.
_MAX_LINES = 8
_MAX_NAMED = 3
_NEW, _UNKNOWN = PeerPath((), ()), Verdict()

log = logging.getLogger(__name__)


class PathReport:
    """Compares each decision with the one before. Belongs to one event loop."""

    def __init__(self, node: Node) -> None:
        # How often a route was replaced by another.
        self.changes = 0
        # Called when the first tunnel enters a state, or the last one leaves it.
        self.on_states: Callable[[], None] = lambda: None
        self._node = node
        self._wanted = node.paths.snapshot().wanted
        self._verdicts: Mapping[PeerName, Verdict] = {}
        self._states: list[State] = []
        self._on_fallback_port: set[PeerName] = set()
        self._unencrypted_since: dict[PeerName, float] = {}
        self._lasting: dict[PeerName, Reason] = {}

    def update(self, now: float) -> None:
        """Takes the latest decision."""
        node, paths = self._node, self._node.paths.snapshot()
        before, after, lasting = self._wanted, paths.wanted, self._lasting_reasons(paths, now)
        if after.stored.mode is not before.stored.mode:
            log.info("encryption: %s", paths.mode, extra={"chosen": paths.chosen.value})
        if before.devices and after.devices != before.devices:
            is_changing = paths.progress.is_changing
            log.info("encryption: %s", "changing keys" if is_changing else "keys have changed")
        lines = defaultdict(list)
        news = replaced(before.paths, after.paths) | changed(self._lasting, lasting)
        for peer in sorted(news & after.paths.keys()):
            for line in self._lines(peer, paths, lasting.get(peer)):
                lines[line].append(node.mesh.title(peer))
        for line, titles in lines.items():
            for title in titles if len(titles) <= _MAX_LINES else [f"{len(titles)} peers"]:
                log.info("->[%s]: %s", title, line)
        found = [verdict.state for verdict in paths.verdicts.values()]
        states, self._states = self._states, [state for state in State if state in found]
        if states != self._states:
            self.on_states()
        self._wanted, self._verdicts, self._lasting = after, paths.verdicts, lasting
        self._on_fallback_port -= news - after.paths.keys()
        node.problems.tell("encryption", [Problem("not-encrypted", *f) for f in self._faults(now)])
        node.problems.tell("claims", node.mesh.describe_claims(node.own.name, paths.owners))

    def _lines(self, peer: PeerName, paths: Snapshot, reason: Reason | None) -> Iterator[str]:
        was, known = self._wanted.paths.get(peer, _NEW), self._verdicts.get(peer, _UNKNOWN)
        path, verdict = paths.wanted.paths[peer], paths.verdicts.get(peer, known)
        title = self._node.mesh.title
        if verdict.state is not known.state and State.DOWN in (verdict.state, known.state):
            is_lost = verdict.state is State.DOWN
            yield "no answer through the tunnel" if is_lost else "the tunnel answers again"
        if verdict.mtu and verdict.mtu != known.mtu:
            yield f"Effective MTU verified at {verdict.mtu}"
        if verdict.too_small and not known.too_small:
            log.warning("->[%s]: not even the smallest MTU passes", title(peer))
        # Without a verdict, the route is that of the last process.
        if path.route != was.route and (verdict.state is not State.UNKNOWN or path.route.link):
            self.changes += 1
            yield f"using {describe(path.route, title)}"
        if path.is_nat_relay and not was.is_nat_relay:
            yield "both nodes are behind NAT, so the relay is normal"
        if path.stage is not was.stage and {path.stage, was.stage} != {Stage.WAIT, Stage.LISTEN}:
            yield f"encryption: {path.stage.value}"
        if path.trust is not was.trust and path.trust in (Trust.FAILED, Trust.ONE_SIDED):
            yield f"not trusted: {path.trust.value}"
        if reason and reason is not self._lasting.get(peer):
            yield f"no encrypted packets: {reason.value}"
        # WireGuard changes the port of a silent peer all the time, so only working paths count.
        endpoint = path.endpoint if verdict.state is State.UP else None
        if endpoint and (endpoint.port == SPARE_PORT) != (peer in self._on_fallback_port):
            self._on_fallback_port ^= {peer}
            yield f"using UDP {endpoint.port}"

    def _lasting_reasons(self, paths: Snapshot, now: float) -> dict[PeerName, Reason]:
        node = self._node
        found = {
            peer: reason
            for peer, path in (node.peer_paths() if paths.chosen is not Mode.OFF else {}).items()
            if peer in node.mesh.present
            # A missing key of this node is a problem already.
            if (reason := path.health.not_encrypted) and reason is not Reason.NO_OWN_KEY
        }
        since = self._unencrypted_since = {p: self._unencrypted_since.get(p, now) for p in found}
        return {
            p: r for p, r in found.items() if r is Reason.STRANGER or now - since[p] >= PATIENCE_S
        }

    def _faults(self, now: float) -> Iterator[tuple[str, bool]]:
        facts, paths = self._node.paths.snapshot().facts, self._wanted.paths
        yield from self._node.paths.faults(now)
        for reason in Reason:
            if peers := [peer for peer, each in self._lasting.items() if each is reason]:
                yield f"no encrypted packets pass to {self._named(peers)}: {reason.value}", False
        on_hold = {peer for peer, path in paths.items() if path.stage is Stage.HOLD}
        held = sorted(peer for peer in on_hold if peer in facts.present and peer in facts.endpoints)
        if held and not self._node.paths.gets_key:
            text = (
                f"no packets pass to {self._named(held)}: nodes in mode `on` accept only encrypted "
                "packets, and this node does not encrypt; see `weave encryption status`"
            )
            # A few nodes in mode `on` must not make all others not ready.
            yield text, 2 * len(held) > len(facts.present - {self._node.own.name})

    def _named(self, peers: Sequence[PeerName]) -> str:
        named = ", ".join(map(self._node.mesh.title, peers[:_MAX_NAMED]))
        more = len(peers) - _MAX_NAMED
        return f"{named} and {more} other peers" if more > 0 else named
