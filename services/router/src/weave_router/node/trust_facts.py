"""What this node knows about peers in trusted subnets."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.trust import Consent, Trust, pack


@dataclass(slots=True)
class TrustFacts:
    """`TrustKeeper` reports these facts. Belongs to the event loop."""

    # The option of the router.
    subnets: tuple[Prefix, ...] = ()
    # The state of each peer as decided, and as the kernel follows it. Both are empty without
    # subnets, and while the node does not encrypt.
    decided: Mapping[PeerName, Trust] = field(default_factory=dict)
    applied: Mapping[PeerName, Trust] = field(default_factory=dict)
    # The addresses that may stay trusted while the tunnels stay as found. None: all of them.
    held: frozenset[Prefix] | None = None

    @property
    def accepted(self) -> frozenset[PeerName]:
        """The peers whose unencrypted packets the kernel is to accept."""
        return frozenset(peer for peer, trust in self.decided.items() if trust.accepts)

    @property
    def mutual(self) -> frozenset[PeerName]:
        """The peers that accept unencrypted packets of this node, too."""
        return frozenset(peer for peer, trust in self.decided.items() if trust.is_mutual)

    @property
    def is_used(self) -> bool:
        """Does any peer get unencrypted packets, because it is trusted?"""
        return Trust.CLEAR in (*self.decided.values(), *self.applied.values())

    @property
    def consent(self) -> Consent:
        """What the other nodes are told. It names a peer only after the kernel accepts it."""
        named = (p for p in self.accepted if self.applied.get(p, Trust.OUTSIDE).accepts)
        return Consent(self.subnets, pack(named), self.is_used)

    def is_clear(self, peer: PeerName) -> bool:
        """Does the peer get unencrypted packets? During a change the answer is yes."""
        return Trust.CLEAR in (self.decided.get(peer), self.applied.get(peer))

    def obstacle(self, peer: PeerName) -> str:
        """Why the peer gets encrypted packets although this node has trusted subnets."""
        return "" if self.is_clear(peer) or peer not in self.decided else self.decided[peer].value

    def decide(self, states: Mapping[PeerName, Trust]) -> None:
        """Replaces the states of all peers."""
        self.decided, self.held = states, None

    def hold(self, states: Mapping[PeerName, Trust], addresses: frozenset[Prefix]) -> None:
        """Keeps only these states and addresses while the tunnels stay as found."""
        self.decided, self.held = states, addresses

    def apply(self, states: Mapping[PeerName, Trust]) -> None:
        """The kernel follows these states now."""
        self.applied = states
