"""What the state machine of paths has decided, as other parts of the router see it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.chosen_mode import StoredMode
from weave_router.core.encryption import Mode
from weave_router.core.key_change import Progress
from weave_router.core.paths.facts import Facts
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.peer_path import PeerPath


@dataclass(frozen=True, slots=True)
class Decision:
    """All that kernel and store must follow. `paths` is empty until the peers are known."""

    stored: StoredMode
    devices: tuple[str, ...] = ()
    is_sleeve: bool = False
    is_pending: bool = False
    moved: frozenset[PeerName] = frozenset()
    paths: Mapping[PeerName, PeerPath] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Snapshot:
    """What other parts may know of the machine. Later inputs do not change it."""

    facts: Facts
    wanted: Decision
    applied: Decision
    verdicts: Mapping[PeerName, Verdict]
    # The owners of the underlay addresses that several peers claim.
    owners: Mapping[Prefix, PeerName]
    # The mode of this node, and the one that it changes to. An input may be ahead of `wanted`.
    stored: StoredMode
    chosen: Mode
    progress: Progress
    # The WireGuard devices wait for their peers.
    is_pending: bool

    @property
    def mode(self) -> Mode:
        """The mode of this node."""
        return self.stored.mode
