"""Decides which peer has an underlay address that several peers claim.

A node that lost its disk comes back as a new peer, while the old peer still owns blocks. A peer may
also publish a false address. The packets for both peers would reach one machine, which accepts only
those for its own name.

The router probes each tunnel with the hardware address that follows from the peer's name. So only
the real peer answers. If no peer answers, contact with the mesh decides.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.paths.agenda import Visit
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.inputs import Options, Peer
from weave_router.core.planner.peer_path import PeerPath
from weave_router.core.trust import covers


class Claims:
    """Keeps the addresses that several peers claim, and their owners."""

    def __init__(self) -> None:
        self.owners: Mapping[Prefix, PeerName] = {}
        self._claimed: Mapping[Prefix, Collection[PeerName]] = {}

    def find(self, visit: Visit) -> None:
        """Finds the claimed addresses. The visit gains all their claimants."""
        self._claimed = claimants(visit.options.name, visit.known.values())
        visit.include(set().union(*self._claimed.values()))

    def decide(
        self, visit: Visit, verdicts: Mapping[PeerName, Verdict], paths: Mapping[PeerName, PeerPath]
    ) -> None:
        """Renews `owners`. The `paths` are those of the last decision."""
        paths = paths if self._claimed else {}
        held = {a: name for name, path in paths.items() for a in path.underlay} | {**self.owners}
        self.owners = settle(self._claimed, verdicts, visit.facts.present, held)
        visit.again.update(*self._claimed.values())

    def owned(self, options: Options, peer: Peer) -> tuple[Prefix, ...]:
        """A peer could claim the address of a pod or of another peer, and get its packets."""
        own = (a for a in peer.underlay if self.owners.get(a, peer.name) == peer.name)
        return tuple(a for a in own if not covers(options.universes, [a]))


def claimants(own: PeerName, peers: Iterable[Peer]) -> dict[Prefix, list[PeerName]]:
    """Each address that several other peers claim, with the names of these peers."""
    by_address: dict[Prefix, list[PeerName]] = {}
    for peer in peers:
        if peer.name != own:
            for address in dict.fromkeys(peer.underlay):
                by_address.setdefault(address, []).append(peer.name)
    return {address: names for address, names in by_address.items() if len(names) > 1}


def settle(
    claims: Mapping[Prefix, Collection[PeerName]],
    verdicts: Mapping[PeerName, Verdict],
    present: Collection[PeerName],
    before: Mapping[Prefix, PeerName],
) -> dict[Prefix, PeerName]:
    """The owner of each claimed address.

    `before`: the previous owners. They keep the address in case of doubt.
    """

    def rank(address: Prefix, name: PeerName) -> tuple[bool, bool, bool, PeerName]:
        answers = verdicts.get(name, Verdict()).state is State.UP
        return answers, name in present, before.get(address) == name, name

    return {
        address: max(names, key=lambda name: rank(address, name))
        for address, names in claims.items()
    }
