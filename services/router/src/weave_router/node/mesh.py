"""The other peers, as gossip and ipam describe them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import TypeVar

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, format_address
from weave_model.ring import RingView
from weave_router.core import naming
from weave_router.core.paths.claims import claimants
from weave_router.core.paths.path_choice import Reach, cut_off
from weave_router.core.planner.inputs import Endpoint, Peer
from weave_router.core.shared_keys import MeshSecret
from weave_router.core.state import FdbEntry
from weave_router.node.problems import Problem

_T = TypeVar("_T")
_GATHER_S_PER_100 = 0.01


@dataclass(slots=True)
class Mesh:
    """What this node was told. Rings and peers are None until they are known."""

    # Set by `learn_rings` and `learn_peers`.
    rings: Mapping[Family, RingView] | None = None
    peers: tuple[Peer, ...] | None = None
    # Those of them that the mesh knows now.
    told: frozenset[PeerName] = frozenset()
    # Peers in contact with the mesh.
    present: frozenset[PeerName] = frozenset()
    # Peers that have had a mesh link with this node, and whether its own Node has an ExternalIP.
    linked: frozenset[PeerName] = frozenset()
    has_external: bool = False
    # Peers whose failure must be noticed soon, however large the cluster is.
    watched: frozenset[PeerName] = frozenset()
    # Readable names of the peers.
    nicknames: Mapping[PeerName, str] = field(default_factory=dict)
    # What the routers of other nodes publish about themselves and about their tunnels.
    endpoints: Mapping[PeerName, Endpoint] = field(default_factory=dict)
    reaches: Mapping[PeerName, Reach] = field(default_factory=dict)
    # The peers that some of them do not reach.
    cut_off: frozenset[PeerName] = frozenset()
    # False until gossip has sent the documents of other routers.
    knows_endpoints: bool = False
    # The current one comes first. None: gossip has not told them yet.
    secrets: tuple[MeshSecret, ...] | None = None
    # The last result of `without`, after the peers and the name that it is for.
    _without: tuple[object, PeerName | None, tuple[Peer, ...]] = None, None, ()

    @property
    def gather_s(self) -> float:
        """How long work that visits all peers waits for further news. A new node causes several."""
        return len(self.told) // 100 * _GATHER_S_PER_100

    @property
    def aliases(self) -> frozenset[Prefix] | None:
        """Those of all endpoints. None: still unknown."""
        found = (address for each in self.endpoints.values() for address in each.aliases)
        return frozenset(found) if self.knows_endpoints else None

    def all_check_ttl(self, own: PeerName | None) -> bool | None:
        """Whether all other routers have the rules of `short_ttl`. None: still unknown."""
        if not all(each.checks_ttl for each in self.endpoints.values()):
            return False
        has_all = all(peer.name in self.endpoints for peer in self.without(own))
        return True if self.knows_endpoints and self.peers is not None and has_all else None

    def without(self, name: PeerName | None) -> tuple[Peer, ...]:
        """All peers except one."""
        if self._without[0] is not self.peers or self._without[1] != name:
            self._without = self.peers, name, tuple(p for p in self.peers or () if p.name != name)
        return self._without[2]

    def title(self, peer: PeerName) -> str:
        """The name of a peer in logs and status."""
        nickname = self.nicknames.get(peer, "")
        return f"{peer}({nickname})" if nickname else str(peer)

    def learn_peers(self, told: Iterable[Peer]) -> None:
        """Takes the peers that the mesh knows now.

        A peer that is missing there stays while the ring gives it addresses. gossip may have lost
        its state in a crash, and the peer's pods are still where they were. The peer disappears
        when its blocks are reclaimed.
        """
        known = {peer.name: peer for peer in told}
        self.told = frozenset(known)
        owners = self._owners()
        kept = {peer.name: peer for peer in self.peers or () if peer.name in owners}
        self.peers = tuple(sorted({**kept, **known}.values(), key=lambda peer: peer.name))

    def adopt_peers(self, fdb: Iterable[FdbEntry]) -> None:
        """Adds the owners of blocks that the mesh does not know, but to which the router before had
        a tunnel. They stay like those in `learn_peers`."""
        universes = [ring.universe for ring in (self.rings or {}).values()]
        missing = self._owners() - {peer.name for peer in self.peers or ()}
        names = {naming.tunnel_mac(name): name for name in missing}
        ends: dict[PeerName, list[Prefix]] = {}
        for entry in fdb:
            # An end inside WireGuard is no address of the underlay.
            if entry.mac in names and not any(u.contains(entry.remote) for u in universes):
                ends.setdefault(names[entry.mac], []).append(entry.remote)
        found = (Peer(name, tuple(sorted(addresses))) for name, addresses in ends.items())
        self.peers = tuple(sorted((*(self.peers or ()), *found), key=lambda peer: peer.name))

    def learn_rings(self, rings: Mapping[Family, RingView]) -> None:
        """Takes the owners of all blocks. See `learn_peers`."""
        self.rings = rings
        if self.peers is not None:
            stay = self.told | self._owners()
            self.peers = tuple(peer for peer in self.peers if peer.name in stay)

    def learn_present(self, peers: Iterable[PeerName]) -> None:
        """Takes the peers that are in contact with the mesh."""
        self.present = frozenset(peers)

    def learn_links(self, linked: Iterable[PeerName], *, has_external: bool) -> None:
        """Takes the peers that have had a mesh link, and whether this node has an ExternalIP."""
        self.linked, self.has_external = frozenset(linked), has_external

    def watch(self, peers: Iterable[PeerName]) -> bool:
        """Takes the peers whose failure must be noticed soon. Returns whether they are new."""
        before, self.watched = self.watched, frozenset(peers)
        return self.watched != before

    def learn_reaches(self, told: Mapping[PeerName, Reach]) -> None:
        """Takes what the other routers publish about their tunnels."""
        self.reaches, self.cut_off = told, cut_off(told)

    def learn_nicknames(self, told: Mapping[PeerName, str]) -> None:
        """Takes the nicknames of the peers. A peer that stays without the
        mesh keeps its nickname."""
        self.nicknames = {**self._of_peers(self.nicknames), **told}

    def learn_endpoints(self, told: Mapping[PeerName, Endpoint], *, keeps_old: bool) -> None:
        """Takes what the other routers publish. With `keeps_old`, the endpoint of a known peer
        stays if it is missing there."""
        kept = self._of_peers(self.endpoints) if keeps_old else {}
        self.endpoints, self.knows_endpoints = {**kept, **told}, True

    def learn_secrets(self, told: tuple[MeshSecret, ...]) -> None:
        """Takes the secrets of the mesh."""
        self.secrets = told

    def describe_claims(
        self, own: PeerName | None, owners: Mapping[Prefix, PeerName]
    ) -> list[Problem]:
        """A problem for each group of peers that claim one address."""
        claims = claimants(own, self.peers or ()) if own and owners else {}
        places: dict[tuple[PeerName, ...], list[str]] = {}
        for address, owner in sorted(item for item in owners.items() if item[0] in claims):
            losers = sorted(name for name in claims[address] if name != owner)
            bare = format_address(address.family, address.address)
            places.setdefault((owner, *losers), []).append(bare)
        return [self._describe_claim(*peers, addresses=found) for peers, found in places.items()]

    def _describe_claim(
        self, owner: PeerName, *losers: PeerName, addresses: Iterable[str]
    ) -> Problem:
        text = (
            f"peers {', '.join(map(self.title, (owner, *losers)))} all claim the address "
            f"{', '.join(addresses)}; packets go to {self.title(owner)}"
        )
        gone = next((name for name in losers if name not in self.present), None)
        if gone is not None:
            text += f"; a peer that is gone permanently can be removed: weave rmpeer {gone}"
        return Problem("address-claimed-twice", text)

    def _owners(self) -> set[PeerName]:
        return {block.owner for ring in (self.rings or {}).values() for block in ring.blocks}

    def _of_peers(self, known: Mapping[PeerName, _T]) -> dict[PeerName, _T]:
        stay = {peer.name for peer in self.peers or ()}
        return {peer: value for peer, value in known.items() if peer in stay}
