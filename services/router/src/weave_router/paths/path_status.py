"""The path to each peer, and whether packets pass, for status and metrics."""

from __future__ import annotations

import enum
from dataclasses import dataclass

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core.encryption import Mode, Stage
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Quality, Verdict
from weave_router.core.planner import tunnels
from weave_router.core.planner.inputs import Path, PathKind
from weave_router.core.rules.closed_ports import SPARE_PORT, TUNNEL_PORT
from weave_router.core.unencrypted import Reason, why_not_with_peer
from weave_router.node.node import Node


class PathState(enum.Enum):
    """Whether packets pass. Only an answer to a probe makes a path established."""

    ESTABLISHED = "established"
    PENDING = "pending"
    FAILED = "failed"
    # A firewall of this node refuses the probes.
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class PathStatus:
    """The path to one peer. `mtu` is that of its routes, 0: there is none.
    `last_error` is the current fault."""

    peer: PeerName
    kind: PathKind
    state: PathState
    via: PeerName | None = None
    underlay: Prefix | None = None
    mtu: int = 0
    rtt_s: float = 0.0
    loss_percent: int = 0
    last_error: str = ""
    # Packets are encrypted on the whole way to the peer.
    is_encrypted: bool = False
    # A process encrypts them, because the kernel has no WireGuard.
    is_sleeve: bool = False
    # They take TCP, because no UDP port of the peer answers.
    is_tcp: bool = False
    # They are not encrypted, because both nodes are in trusted subnets.
    is_trusted: bool = False
    not_encrypted: Reason | None = None
    # The UDP port of the peer that packets are sent to. 0: they take another path.
    port: int = 0


def path_statuses(node: Node) -> list[PathStatus]:
    """The path to each peer. Empty while the node itself is not set up."""
    if node.lacks():
        return []
    options = node.options()
    others = node.others
    ends = tunnels.hops(options, others, tunnels.owners(others, node.mesh.owners))
    statuses = []
    for peer in others:
        chains = node.data_path.blocked_by or node.data_path.barred.get(peer.name, "")
        blocked = f"refused here by {chains}" if chains else ""
        path = node.paths.chosen.get(peer.name, Path())
        if path.via is None and node.encryption.stage(peer.name) is Stage.HOLD:
            blocked = "the peer accepts only encrypted packets"
        end = ends.get(peer.name)
        kind = PathKind.NONE if end is None else path.kind
        verdict = node.paths.verdicts.get(peer.name, Verdict())
        mtu = path.mtu or verdict.limit or node.mtu
        is_encrypted = _is_encrypted(node, peer.name, path)
        is_sleeve = is_encrypted and kind is PathKind.VXLAN and node.encryption.is_process
        is_tcp = is_encrypted and kind is PathKind.VXLAN and node.encryption.tcp.takes(peer.name)
        underlay = end[1] if end is not None else None
        answers = verdict.state is State.UP or _is_without_tunnel(node, kind)
        quality = node.paths.quality(peer.name) if answers else Quality()
        if answers and kind is PathKind.VXLAN and _lacks_encrypted_probe(node, peer.name):
            verdict = Verdict()
        statuses.append(
            PathStatus(
                peer=peer.name,
                kind=kind,
                state=PathState.FAILED if blocked else _state(node, kind, verdict, path.via),
                via=path.via,
                underlay=underlay,
                mtu=mtu if kind is not PathKind.NONE else 0,
                rtt_s=quality.rtt_s,
                loss_percent=quality.loss_percent,
                last_error=blocked or _failure(node, kind, verdict),
                is_encrypted=is_encrypted,
                is_sleeve=is_sleeve,
                is_tcp=is_tcp,
                is_trusted=path.via is None and node.encryption.trust.is_clear(peer.name),
                not_encrypted=why_not_encrypted(node, peer.name),
                port=udp_port(node, peer.name) if kind is PathKind.VXLAN else 0,
            )
        )
    return statuses


def udp_port(node: Node, peer: PeerName) -> int:
    """The UDP port at the peer's end of its tunnel. 0: there is none, or the tunnel takes TCP."""
    if not node.encryption.stage(peer).is_encrypted:
        return SPARE_PORT if node.takes_spare_port(peer) else TUNNEL_PORT
    place = node.paths.ports.places.get(peer)
    return place.port if place is not None and not place.is_tcp else 0


def _is_encrypted(node: Node, peer: PeerName, path: Path) -> bool:
    """A session proves that the next node answers through WireGuard. The fast path bypasses it."""
    hop = path.via or peer
    if not node.encryption.is_encrypted(hop) or node.fast_path.is_there:
        return False
    relay = node.mesh.endpoints.get(hop)
    return path.via is None or (relay is not None and not relay.sends_clear)


def why_not_encrypted(node: Node, peer: PeerName) -> Reason | None:
    """Why no encrypted packets pass to the peer. None: they do, or they need not, because this node
    is `off` or trusts the peer."""
    facts, path = node.encryption, node.paths.chosen.get(peer, Path())
    is_trusted = path.via is None and facts.trust.is_clear(peer)
    if facts.mode is Mode.OFF or is_trusted or _is_encrypted(node, peer, path):
        return None
    if not facts.keys.public:
        return Reason.NO_OWN_KEY
    if node.fast_path.is_there:
        return Reason.FAST_PATH
    if path.via is not None:
        return Reason.RELAY if facts.is_encrypted(path.via) else Reason.NO_RELAY
    if peer not in node.mesh.present:
        return Reason.ABSENT
    endpoint = node.mesh.endpoints.get(peer)
    offer = endpoint.offer if endpoint is not None else None
    has_secret = offer is not None and facts.secret_with(offer) is not None
    return why_not_with_peer(offer, has_secret=has_secret, has_session=peer in facts.sessions)


def _lacks_encrypted_probe(node: Node, hop: PeerName) -> bool:
    """The tunnel is inside WireGuard, but all answered probes are older than that."""
    since = node.paths.encrypted_since.get(hop)
    return since is not None and node.paths.quality(hop).passed_at < since


def _state(node: Node, kind: PathKind, verdict: Verdict, via: PeerName | None) -> PathState:
    if kind is PathKind.NONE:
        return PathState.FAILED
    if kind is PathKind.RELAY:
        # A relay is chosen only if both halves of the path answer.
        is_pending = via is not None and _lacks_encrypted_probe(node, via)
        return PathState.PENDING if is_pending else PathState.ESTABLISHED
    if verdict.state is State.UNKNOWN:
        return PathState.PENDING
    if _is_without_tunnel(node, kind):
        return PathState.ESTABLISHED
    if verdict.state is State.DOWN and node.data_path.untested_by:
        return PathState.UNKNOWN
    passes = verdict.state is State.UP and not verdict.too_small
    return PathState.ESTABLISHED if passes else PathState.FAILED


def _is_without_tunnel(node: Node, kind: PathKind) -> bool:
    """A direct path is chosen only while its own probes are answered. Packets of IPv6 still take
    the tunnel."""
    return kind is PathKind.DIRECT and Family.IPV6 not in node.families


def _failure(node: Node, kind: PathKind, verdict: Verdict) -> str:
    if kind is PathKind.NONE:
        return "the peer has no underlay address of its own in a family of this node"
    if verdict.state is State.UNKNOWN:
        return "no answer through the tunnel yet"
    if _is_without_tunnel(node, kind):
        return ""
    if verdict.state is State.DOWN:
        chains = node.data_path.untested_by
        return f"probes are refused by {chains}" if chains else "no answer through the tunnel"
    if verdict.too_small:
        return "the tunnel only carries packets below the smallest MTU of the overlay"
    return ""
