"""Answers questions about the mesh for watches, `weave status` and metrics. Changes nothing."""

from __future__ import annotations

from dataclasses import replace

from weave_gossip.core.assembly import Parts
from weave_gossip.core.documents import Document
from weave_gossip.core.links.admission import SELF_REASON
from weave_gossip.core.links.target import NEVER, Target
from weave_gossip.core.peering.overlay import FULL_MESH_PEERS
from weave_gossip.core.status import (
    Connection,
    ConnectionState,
    MeshStatus,
    PeerLink,
    PeerLinks,
    PeerView,
    QuarantinedDocument,
)
from weave_model.peer import PeerName


class Queries:
    """`mesh.queries`. All results are values that belong to the caller."""

    def __init__(self, parts: Parts) -> None:
        self._options = parts.options
        self._clock = parts.clock
        self._links = parts.links
        self._keyring = parts.keyring
        self._membership = parts.membership
        self._directory = parts.membership.directory
        self._topology = parts.membership.topology

    def documents(self, topic: str) -> list[Document]:
        """All documents of a topic that are not withdrawn, sorted by writer and key."""
        held = (each for each in self._membership.replica if each.id.topic == topic)
        return sorted((each for each in held if not each.withdrawn), key=lambda each: each.id)

    def addresses(self, peer: PeerName) -> tuple[str, ...]:
        """Where the peer listens, preferred first. Empty for an unknown peer."""
        return self._directory.addresses(peer)

    def key(self, peer: PeerName) -> bytes | None:
        """The public key of another peer. None: it is no member of the mesh."""
        return self._keyring.key_of_peer(peer) if peer in self._directory.names() else None

    def peers(self) -> list[PeerView]:
        """All known peers, this one included, sorted by name."""
        found = []
        for name in sorted(self._directory.names()):
            view = self._directory.view(name, reachable=self._topology.is_reachable(name))
            assert view is not None
            found.append(view)
        return found

    def peer_links(self, *, is_brief: bool = False) -> list[PeerLinks]:
        """All known peers with the links that their documents list. `is_brief`: without them."""
        return [
            PeerLinks(
                view,
                tuple(
                    self._peer_link(view.name, link.peer, outbound=link.outbound)
                    for link in (() if is_brief else self._membership.listed_links(view.name))
                ),
            )
            for view in self.peers()
        ]

    def connections(self) -> list[Connection]:
        """Links, and addresses that are being dialled, have failed, or are targets."""
        found = [
            Connection(
                address=link.address,
                outbound=link.outbound,
                state=ConnectionState.ESTABLISHED,
                peer=link.peer,
                nickname=link.hello.nickname,
                rtt_s=link.health.rtt_s,
            )
            for link in self._links.table
        ]
        linked = {link.peer for link in self._links.table}
        dialler = self._links.dialler
        is_large = len(dialler.direct) >= FULL_MESH_PEERS
        for target in dialler.targets():
            known = self._directory.at(target.address)
            peer = target.peer if target.peer is not None else known
            # An address that the operator has removed is shown only while a known peer uses it.
            has_failed = known is not None and target.last_error
            # In a large mesh most targets need no link, because other peers lead to them.
            is_served = is_large and known is not None and self._topology.is_reachable(known)
            is_awaited = target.address in dialler.direct and not is_served
            is_wanted = target.is_dialling or has_failed or is_awaited
            if is_wanted and peer not in linked:
                found.append(self._wanted(target, peer))
        return found

    def targets(self) -> tuple[str, ...]:
        """Addresses that the operator asked for."""
        return tuple(self._links.dialler.direct)

    def quarantined(self) -> list[QuarantinedDocument]:
        """Versions that a consumer or the mesh itself could not read."""
        return [
            replace(each, since=self._clock.outside(each.since))
            for each in self._membership.quarantine.values()
        ]

    def collision(self) -> str:
        """Describes another machine that uses our name. Empty: there is none."""
        return self._links.collision.text

    def status(self) -> MeshStatus:
        """Counts for status and metrics."""
        replica = self._membership.replica
        return MeshStatus(
            documents=len(replica),
            state_digest=replica.state_digest,
            links=len(self._links.table),
            reachable_peers=len(self._topology.reachable()),
            known_peers=len(self._directory.names()),
            terminated_connections=self._links.keepalive.terminated,
            connection_limit=self._options.connection_limit,
        )

    # Inside

    def _peer_link(self, holder: PeerName, peer: PeerName, *, outbound: bool) -> PeerLink:
        addresses = self._directory.addresses(peer)
        return PeerLink(
            peer=peer,
            nickname=self._directory.nickname(peer),
            outbound=outbound,
            established=self._topology.is_linked(holder, peer),
            address=addresses[0] if addresses else "",
        )

    def _wanted(self, target: Target, peer: PeerName | None) -> Connection:
        error, planned = target.last_error, False
        if peer == self._directory.own_name and not target.is_dialling:
            # Usually never dialled, because this peer knows its own addresses.
            state, error = ConnectionState.FAILED, error or SELF_REASON
        elif error and not target.is_dialling and target.next_try > float("-inf"):
            state, planned = ConnectionState.FAILED, target.next_try != NEVER
        else:
            # Being dialled, or waiting for the rate limit.
            state = ConnectionState.RETRYING if error else ConnectionState.CONNECTING
        return Connection(
            address=target.address,
            outbound=True,
            state=state,
            peer=peer,
            nickname="" if peer is None else self._directory.nickname(peer),
            last_error=error,
            settings_differ=target.settings_differ,
            next_try=self._clock.outside(target.next_try) if planned else None,
        )
