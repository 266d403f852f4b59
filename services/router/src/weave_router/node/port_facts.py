"""What this node knows about the UDP ports that packets to its peers take."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from weave_model.peer import PeerName
from weave_router.core.paths.port_choice import PortChoice
from weave_router.core.planner.underlay_search import Place


@dataclass(slots=True)
class PortFacts:
    """`PortFinder` and `Encryptor` report these facts. Belongs to the event loop."""

    choice: PortChoice = field(default_factory=PortChoice)
    # Where WireGuard sends the packets of each peer.
    places: Mapping[PeerName, Place] = field(default_factory=dict)
    # Until this time on the loop's clock, WireGuard may follow a peer to the spare port.
    moves_until: float = 0.0

    def blocked(self, peer: PeerName) -> Place | None:
        """The place where a firewall keeps packets from the peer. None: no such place is known."""
        aim = self.choice.blocked.get(peer)
        return Place(aim.address.to_bytes(), aim.port) if aim is not None else None

    def choose(self, choice: PortChoice) -> bool:
        """Replaces the choice. Returns whether it is new."""
        before, self.choice = self.choice, choice
        return choice != before

    def adopt(self, spare: Iterable[PeerName]) -> None:
        """Takes the peers that a former process has moved to the spare port."""
        self.choice = replace(self.choice, spare=self.choice.spare.union(spare))

    def expect_move(self, until: float) -> None:
        """Takes how long the places may change without a step of this node."""
        self.moves_until = until

    def learn_places(self, places: Mapping[PeerName, Place]) -> bool:
        """Takes where WireGuard sends packets. Returns whether it is new."""
        before, self.places = self.places, places
        return places != before
