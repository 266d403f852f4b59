"""Decides which peers in trusted subnets get unencrypted packets."""

from __future__ import annotations

import logging
import time
from collections.abc import Collection, Iterable, Mapping

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core import naming
from weave_router.core.encryption import Mode
from weave_router.core.paths.liveness import State
from weave_router.core.planner import sets, wireguard
from weave_router.core.planner.inputs import Peer
from weave_router.core.state import KernelState
from weave_router.core.trust import (
    NO_CONSENT,
    Consent,
    Evidence,
    Pause,
    Side,
    Trust,
    covers,
    judge,
    pause_after,
)
from weave_router.node.encryption import Device
from weave_router.node.node import Node

log = logging.getLogger(__name__)


class TrustKeeper:
    """Keeps `node.encryption.trust`. Belongs to one event loop."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._facts = node.encryption.trust
        self._sources: dict[PeerName, set[Prefix]] = {}
        self._pauses: dict[PeerName, Pause] = {}
        # What the kernel held at the start, until the first decision: the accepted addresses, and
        # the hardware addresses of all peers and of those that got encrypted packets.
        self._found_addresses: frozenset[Prefix] = frozenset()
        self._found_macs: frozenset[bytes] = frozenset()
        self._found_encrypted: frozenset[bytes] = frozenset()

    def adopt(self, found: KernelState) -> None:
        """Takes over the trusted peers of the router before, so that they lose no packet."""
        self._found_addresses = sets.addresses("trusted", found.sets)
        self._found_macs = frozenset(entry.mac for entry in found.fdb)
        self._found_encrypted = wireguard.encrypted_macs(found.fdb, self._node.universes)

    def witnesses(self) -> frozenset[PeerName]:
        """The peers whose address in a device counts. Ask before the device is read.

        The router itself gives a silent peer an address. Only an answer shows the true one.
        """
        answering = self._peers_that_are(State.UP) if self._facts.subnets else set()
        return frozenset(answering | self._facts.accepted | self._found().keys())

    def learn(self, devices: Iterable[Device], witnesses: Collection[PeerName]) -> None:
        """Takes the addresses that the packets of these peers come from."""
        self._sources = {}
        for device in devices:
            for peer, address in device.sources.items():
                if peer in witnesses:
                    self._sources.setdefault(peer, set()).add(address)

    def decide(self) -> None:
        """Decides for all peers."""
        node, facts = self._node, self._facts
        if found := self._found():
            facts.apply(found)
        self._found_addresses = frozenset()
        states: dict[PeerName, Trust] = {}
        if facts.subnets and node.encryption.mode is not Mode.OFF and node.own.name is not None:
            states = self._judged(Side(node.own.name, node.own.underlay, Consent(facts.subnets)))
        for peer, now in states.items():
            if now is not facts.decided.get(peer) and now in (Trust.FAILED, Trust.ONE_SIDED):
                log.info("->[%s]: not trusted: %s", node.mesh.title(peer), now.value)
        facts.decide(states)

    def hold(self) -> None:
        """Replaces `decide` while the tunnels stay as found. Trust can end, but cannot begin."""
        node = self._node
        if node.own.name is None or node.mesh.peers is None:
            return
        before = self._found() or self._facts.decided
        kept = [peer for peer in node.others if self._may_keep(peer, node.own.name)]
        states = {peer.name: before[peer.name] for peer in kept if peer.name in before}
        accepted = (peer for peer in kept if states.get(peer.name, Trust.OUTSIDE).accepts)
        addresses = frozenset(address for peer in accepted for address in peer.underlay)
        self._found_addresses &= addresses
        self._facts.hold(states, addresses)

    def _may_keep(self, peer: Peer, own: PeerName) -> bool:
        # A missing document withdraws nothing: gossip may have lost its state.
        endpoint = self._node.mesh.endpoints.get(peer.name)
        agrees = endpoint is None or endpoint.offer.consent.accepts(own)
        return agrees and covers(self._facts.subnets, peer.underlay) and self._owns_addresses(peer)

    def _judged(self, own: Side) -> dict[PeerName, Trust]:
        node, now = self._node, time.monotonic()
        silent = self._peers_that_are(State.DOWN)
        relays = {path.via for path in node.paths.chosen.values()}
        self._pause(silent, now)
        states = {}
        for peer in node.others:
            pause = self._pauses.get(peer.name)
            evidence = Evidence(
                self._sources.get(peer.name, ()) if self._owns_addresses(peer) else (),
                is_silent=peer.name in silent,
                is_relay=peer.name in relays,
                is_paused=pause is not None and now < pause.until,
            )
            side = Side(peer.name, peer.underlay, self._consent_of(peer.name))
            applied = self._facts.applied.get(peer.name, Trust.OUTSIDE)
            states[peer.name] = judge(own, side, evidence, applied)
        return states

    def _pause(self, silent: Collection[PeerName], now: float) -> None:
        """Begins a pause for each peer that has stopped answering unencrypted probes."""
        decided = self._facts.decided
        # A changed option explains the failure.
        by_option = (None, Trust.OUTSIDE, Trust.ONE_SIDED)
        self._pauses = {p: x for p, x in self._pauses.items() if decided.get(p) not in by_option}
        for peer in silent:
            if decided.get(peer) is Trust.CLEAR:
                self._pauses[peer] = pause_after(self._pauses.get(peer), now)

    def _consent_of(self, peer: PeerName) -> Consent:
        endpoint = self._node.mesh.endpoints.get(peer)
        return endpoint.offer.consent if endpoint is not None else NO_CONSENT

    def _owns_addresses(self, peer: Peer) -> bool:
        """The rules accept all addresses of a trusted peer. So none may belong to another peer, or
        to a pod."""
        node = self._node
        return all(
            node.mesh.owners.get(address, peer.name) == peer.name
            and not covers(node.universes, [address])
            for address in peer.underlay
        )

    def _peers_that_are(self, state: State) -> set[PeerName]:
        verdicts = self._node.paths.verdicts
        return {peer for peer, verdict in verdicts.items() if verdict.state is state}

    def _found(self) -> Mapping[PeerName, Trust]:
        """The states that the router before has left in the kernel."""
        if not self._found_addresses:
            return {}
        return {
            peer.name: Trust.ACCEPTED
            if naming.tunnel_mac(peer.name) in self._found_encrypted
            else Trust.CLEAR
            for peer in self._node.others
            if peer.underlay and self._found_addresses.issuperset(peer.underlay)
            # A new peer may have the address of a trusted one.
            if naming.tunnel_mac(peer.name) in self._found_macs
        }
