"""Decides whether one path works, and whether this node is cut off from all. No I/O, no clock.

One silent peer says nothing about this node. If all tunnels are silent while the mesh still sees
the peers, packets are blocked, most likely here. The usual cause is a firewall that was never
opened for UDP 6784.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from weave_model.peer import PeerName
from weave_router.core.encryption import Stage
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.peer_path import (
    Cause,
    PathKind,
    PathState,
    PeerPath,
)

# All peers may be silent for a moment, for example when a switch restarts. The mesh notices that
# after ten seconds, and then the silence is not this node's fault.
PATIENCE_S = 12.0
# Nodes that start together are not ready at the same moment.
FIRST_PATIENCE_S = 4.0


class Standing(enum.Enum):
    """What the tunnels of all peers show about this node."""

    OPEN = "open"
    # The first answers are still missing.
    AWAITED = "awaited"
    SILENT = "silent"


class TunnelHealth:
    """Evaluates the states of the tunnels to all peers."""

    def __init__(self, *, had_peers: bool) -> None:
        """`had_peers`: the node worked before this start, so it gets more time."""
        self._has_answers = had_peers
        # Only a node that was not ready before waits for answers.
        self._may_await = not had_peers
        self._silent_since: float | None = None
        # Since when it waits for the first peer to set up its tunnel.
        self._early_since: float | None = None

    def judge(self, seen: Collection[State], working: Collection[State], now: float) -> Standing:
        """The result at `now`, in seconds of a monotonic clock.

        `seen`: the peers in the mesh. `working`: those of them whose router has set up its tunnel.
        """
        if State.UP in seen:
            self._has_answers, self._may_await, self._silent_since = True, False, None
            return Standing.OPEN
        is_unsure = State.UNKNOWN in seen and self._silent_since is None
        if is_unsure and self._may_await:
            return Standing.AWAITED
        if self._may_await and seen and not working:
            self._early_since = now if self._early_since is None else self._early_since
            if now - self._early_since < FIRST_PATIENCE_S:
                return Standing.AWAITED
        if is_unsure or not working:
            self._may_await, self._silent_since = False, None
            return Standing.OPEN
        if self._silent_since is None:
            self._silent_since = now
        patience_s = PATIENCE_S if self._has_answers else FIRST_PATIENCE_S
        has_had_its_chance = self._may_await and self._early_since is None
        if has_had_its_chance or now - self._silent_since >= patience_s:
            return Standing.SILENT
        return Standing.AWAITED if self._may_await else Standing.OPEN


def path_state(
    path: PeerPath, verdict: Verdict, *, has_ipv6: bool, is_unproven: bool
) -> tuple[PathState, Cause | None]:
    """The state of a path, and its fault. `is_unproven`: the first hop is inside WireGuard, but no
    probe has passed there yet. `has_ipv6`: pods use IPv6, which never takes a direct path."""
    kind, state, cause = path.kind, PathState.FAILED, None
    is_outdated = is_unproven and kind is PathKind.VXLAN and verdict.state is State.UP
    if kind is PathKind.NONE:
        cause = Cause.NO_ADDRESS
    elif path.stage is Stage.HOLD:
        cause = Cause.NEEDS_ENCRYPTION
    elif path.stage is Stage.WAIT:
        cause = Cause.MODE_UNKNOWN
        state = state if verdict.state is State.DOWN else PathState.PENDING
    elif verdict.state is State.UNKNOWN or is_outdated:
        state, cause = PathState.PENDING, Cause.NO_ANSWER_YET
    elif kind is not PathKind.DIRECT or has_ipv6:
        if verdict.state is State.DOWN:
            cause = Cause.NO_ANSWER
        elif verdict.too_small:
            cause = Cause.TOO_NARROW
    if kind is PathKind.RELAY:
        # A relay is chosen only if both halves of the path answer.
        return PathState.PENDING if is_unproven else PathState.ESTABLISHED, cause
    return state if cause else PathState.ESTABLISHED, cause


@dataclass(frozen=True, slots=True)
class Refusals:
    """The names of foreign chains of this host that drop packets. Empty: none does."""

    # They drop all packets of pods, in spite of a rule that accepts them.
    of_pods: str = ""
    # They drop the packets of pods to or from one peer.
    of_peers: Mapping[PeerName, str] = field(default_factory=dict)
    # They drop the probes of all tunnels, so the probes show nothing.
    of_probes: str = ""

    def judge(
        self, peer: PeerName, state: PathState, cause: Cause | None
    ) -> tuple[PathState, Cause | None, str]:
        """Takes what the probes show. Returns state and fault of the path, and the chains."""
        if chains := self.of_pods or self.of_peers.get(peer):
            return PathState.FAILED, Cause.REFUSED_HERE, chains
        if self.of_probes and cause is Cause.NO_ANSWER:
            state = PathState.UNKNOWN if state is PathState.FAILED else state
            return state, Cause.PROBES_REFUSED, self.of_probes
        return state, cause, ""
