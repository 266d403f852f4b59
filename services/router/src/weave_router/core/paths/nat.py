"""Finds out where NAT stands between this node and a peer. No I/O, no clock.

A node that gets packets of a peer from an address that the peer does not have is a witness. It
publishes that address as the peer's gateway. What two nodes see of each other always decides. Other
witnesses count only for a pair that has never had contact, because one network may have several
gateways.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.encryption import Stage
from weave_router.core.paths.agenda import Visit
from weave_router.core.paths.facts import Facts
from weave_router.core.paths.liveness import State
from weave_router.core.paths.path_choice import MAX_GATEWAYS, Reach
from weave_router.core.paths.peer_stages import PeerStages
from weave_router.core.paths.probing import Probing
from weave_router.core.planner.inputs import Peer
from weave_router.core.planner.peer_path import Cause, PathKind, PeerPath
from weave_router.core.planner.underlay_search import Place
from weave_router.core.underlay import Uplink

_Gateways = Mapping[PeerName, Prefix]


class Nat(enum.Enum):
    """What stands between two nodes."""

    # There is no evidence of NAT, or both nodes are behind the same gateway.
    NONE = enum.auto()
    # One of the nodes should be able to open a tunnel to the other.
    PASSABLE = enum.auto()
    # Each node is behind its own masquerading gateway, so neither can.
    CLOSED = enum.auto()


class _Contact(NamedTuple):
    # The addresses that the peer had at that time.
    underlay: tuple[Prefix, ...]
    # None: its packets came from one of them.
    gateway: Prefix | None


class NatEvidence:
    """Owns the latest contact with each peer. It only reads the parts that it is given."""

    def __init__(self, probing: Probing, stages: PeerStages) -> None:
        self._probing, self._stages = probing, stages
        self._contacts: dict[PeerName, _Contact] = {}
        self._reaches: Mapping[PeerName, Reach] = {}
        # What the other witnesses publish: by witness, and by the node behind the gateway.
        self._told: Mapping[PeerName, _Gateways] = {}
        self._gateways: Mapping[PeerName, set[Prefix]] = {}

    def read_witnesses(self, facts: Facts, own: PeerName) -> bool:
        """Takes the documents of the other nodes. Returns whether they name other gateways now."""
        if facts.reaches is self._reaches:
            return False
        self._reaches = facts.reaches
        told = {p: r.gateways for p, r in facts.reaches.items() if r.gateways and p != own}
        if told == self._told:
            return False
        gateways: dict[PeerName, set[Prefix]] = {}
        for seen in told.values():
            for name, address in seen.items():
                gateways.setdefault(name, set()).add(address)
        self._told, self._gateways = told, gateways
        return True

    def observe(self, visit: Visit) -> None:
        """Notes from where the packets of the visited peers come."""
        published = visit.facts.reaches.get(visit.options.name, Reach()).gateways
        found = {}
        for name, peer in visit.peers.items():
            before = self._contacts.get(name)
            if sources := self._sources(visit.facts, peer):
                found[name] = _Contact(peer.underlay, _gateway(sources[0], peer))
            elif before and before.underlay == peer.underlay:
                found[name] = before
            elif name in published:
                # The last process has seen it.
                found[name] = _Contact(peer.underlay, published[name])
        self._contacts = visit.merged(self._contacts, found)

    def between(self, visit: Visit, peer: Peer, relay: PeerName | None) -> Nat:
        """Returns what stands between this node and a peer."""
        own, name = visit.options.name, peer.name
        ours, theirs = self._gateways.get(own, set()), self._gateways.get(name, set())
        sees_gateway = own in self._told.get(name, {})
        if contact := self._contacts.get(name):
            is_shared = not ours.isdisjoint({*theirs, contact.gateway})
            return Nat.PASSABLE if (contact.gateway or sees_gateway) and not is_shared else Nat.NONE
        if relay and name in visit.facts.reaches:
            # A node in the network of the relay is behind its gateway, but may have no witness.
            here = self._contacts[relay].gateway if relay in self._contacts else None
            there = self._told.get(name, {}).get(relay)
            ours = ours or ({there} if there and not here else ours)
            theirs = theirs or ({here} if here and not there else theirs)
        if not (ours and theirs):
            return Nat.PASSABLE if ours or theirs else Nat.NONE
        if _is_one_gateway(ours, theirs, peer, visit.facts.uplinks):
            return Nat.NONE
        is_open = sees_gateway or peer.external or visit.facts.has_external
        return Nat.PASSABLE if is_open else Nat.CLOSED

    def has_gateway(self, name: PeerName) -> bool:
        """Returns whether the packets of a peer come from an address that it does not have."""
        contact = self._contacts.get(name)
        return contact.gateway is not None if contact else name in self._gateways

    def added_to(self, reach: Reach, paths: Mapping[PeerName, PeerPath]) -> Reach:
        """Returns this node's document with its gateways, and with the relays that NAT explains."""
        seen = sorted((name, each.gateway) for name, each in self._contacts.items() if each.gateway)
        relayed = (name for name in reach.exceptions if name in paths and paths[name].is_nat_relay)
        return replace(reach, gateways=dict(seen[:MAX_GATEWAYS]), nat_relayed=frozenset(relayed))

    def _sources(self, facts: Facts, peer: Peer) -> Sequence[Prefix]:
        """The tunnel comes first, because the mesh link may have ended long ago."""
        standing = self._stages.peers[peer.name]
        if standing.stage.is_plain and self._probing.verdict(peer.name).state is State.UP:
            return peer.underlay
        # The packets of a TCP path come from the loopback device.
        by_udp = [each for each in standing.sources if not Place(each.to_bytes(), 0).is_tcp]
        return by_udp or peer.link or (peer.underlay if peer.name in facts.linked else ())


def _gateway(source: Prefix, peer: Peer) -> Prefix | None:
    """Returns the gateway of a peer whose packets come from `source`. It prefers IPv4, because a
    tunnel may settle on either family, and only gateways of one family can be compared."""
    if source in peer.underlay:
        return None
    return min((source, *peer.link), key=lambda address: address.family)


def _is_one_gateway(
    ours: set[Prefix], theirs: set[Prefix], peer: Peer, uplinks: Sequence[Uplink]
) -> bool:
    if {each.family for each in ours} & {each.family for each in theirs}:
        return not ours.isdisjoint(theirs)
    # Addresses of two families tell nothing. Nodes on the same link share their gateway.
    return all(any(uplink.reaches(address) for uplink in uplinks) for address in peer.underlay)


def cause_of_silence(nat: Nat, path: PeerPath) -> Cause | None:
    """Returns the fault of a path whose tunnel gets no answer at all. None: that is normal."""
    if nat is Nat.NONE:
        return Cause.NO_ANSWER
    if nat is Nat.CLOSED and path.kind is PathKind.RELAY:
        return None
    if path.stage is Stage.LISTEN:
        return Cause.NAT_UNENCRYPTED
    return Cause.NAT_WITHOUT_RELAY if nat is Nat.CLOSED else Cause.NAT_BLOCKED
