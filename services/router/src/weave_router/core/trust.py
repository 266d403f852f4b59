"""Which pairs of nodes send unencrypted packets although encryption is on (docs/adr/0020).

Each node trusts the peers whose underlay addresses are in its trusted subnets. A node first accepts
unencrypted packets of such a peer, and publishes that. It sends some only after the peer has
published the same. So no packet is lost on the way there.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Iterable
from dataclasses import dataclass

from weave_model.footprint import FOOTPRINT
from weave_model.peer import PeerName
from weave_model.prefix import Prefix

MAX_SUBNETS = 64
NAME_BYTES = 6
# How long a pair stays encrypted after its unencrypted packets were lost. Each failure doubles it.
FIRST_PAUSE_S = 60.0
LONGEST_PAUSE_S = 3600.0


class Trust(enum.Enum):
    """How far this node is with one peer. The value says why packets are still encrypted."""

    OUTSIDE = "the peer has an address outside the trusted subnets"
    ONE_SIDED = "the peer does not trust all addresses of this node"
    FAILED = f"unencrypted packets were lost; is UDP {FOOTPRINT.vxlan_port} open?"
    UNPROVEN = "the peer has not answered from its own address"
    RELAY = "the peer relays packets to other nodes"
    # From here on, this node accepts unencrypted packets of the peer.
    ACCEPTED = "the peer does not accept unencrypted packets of this node"
    # The peer accepts them, too. From here on it is no relay.
    AGREED = "the change is in progress"
    CLEAR = ""

    @property
    def accepts(self) -> bool:
        """Does this node accept unencrypted packets of the peer?"""
        return self is Trust.ACCEPTED or self.is_mutual

    @property
    def is_mutual(self) -> bool:
        """Do both nodes accept unencrypted packets of each other?"""
        return self in (Trust.AGREED, Trust.CLEAR)


@dataclass(frozen=True, slots=True)
class Consent:
    """What a node publishes about trust."""

    subnets: tuple[Prefix, ...] = ()
    # The names of the peers whose unencrypted packets it accepts, one after the other. As sets of
    # names, the lists of 1,000 peers would be a million objects.
    packed: bytes = b""
    # It sends unencrypted packets to one of them.
    is_used: bool = False

    def accepts(self, peer: PeerName) -> bool:
        """Does the node accept unencrypted packets of this peer?"""
        at = self.packed.find(peer)
        while at > 0 and at % NAME_BYTES:
            at = self.packed.find(peer, at + 1)
        return at >= 0


NO_CONSENT = Consent()


@dataclass(frozen=True, slots=True)
class Side:
    """One node of a pair."""

    name: PeerName
    underlay: tuple[Prefix, ...]
    consent: Consent


@dataclass(frozen=True, slots=True)
class Evidence:
    """What this node has seen of a peer."""

    # The addresses that its packets in WireGuard come from. Behind NAT they are not its own.
    sources: Collection[Prefix] = ()
    # It answers no probe.
    is_silent: bool = False
    # It relays packets of this node.
    is_relay: bool = False
    # Its last failure is too recent.
    is_paused: bool = False


@dataclass(frozen=True, slots=True)
class Pause:
    """The time after a failure of unencrypted packets. `until` is in seconds of a steady clock."""

    until: float
    length_s: float


def pack(peers: Iterable[PeerName]) -> bytes:
    """The value of `Consent.packed`."""
    return b"".join(sorted(peers))


def covers(subnets: Collection[Prefix], addresses: Collection[Prefix]) -> bool:
    """Are there addresses, and are all in these subnets? Packets may use any address of a node."""
    return bool(addresses) and all(any(s.contains(a) for s in subnets) for a in addresses)


def judge(own: Side, peer: Side, evidence: Evidence, applied: Trust) -> Trust:
    """The next state for one peer. `applied`: the state that the kernel follows now."""
    if not covers(own.consent.subnets, peer.underlay):
        return Trust.OUTSIDE
    if not covers(peer.consent.subnets, own.underlay):
        return Trust.ONE_SIDED
    if evidence.is_paused:
        return Trust.FAILED
    if evidence.is_silent or not covers(peer.underlay, evidence.sources):
        return Trust.UNPROVEN
    if evidence.is_relay:
        return Trust.RELAY
    if not peer.consent.accepts(own.name):
        return Trust.ACCEPTED
    # Routes through the peer must have left the kernel. They would carry packets for third nodes.
    return Trust.CLEAR if applied.is_mutual else Trust.AGREED


def pause_after(before: Pause | None, now: float) -> Pause:
    """The pause after a failure. Each new attempt may lose packets, so attempts become rare."""
    if before is None or now - before.until > LONGEST_PAUSE_S:
        return Pause(now + FIRST_PAUSE_S, FIRST_PAUSE_S)
    length_s = min(2 * before.length_s, LONGEST_PAUSE_S)
    return Pause(now + length_s, length_s)
