"""Builds each `PeerPath` and its `Health` from the results of a decision. It keeps no state."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from math import inf

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core import naming
from weave_router.core.encryption import Mode, Stage
from weave_router.core.paths import path_choice
from weave_router.core.paths.agenda import Visit
from weave_router.core.paths.nat import Nat, NatEvidence, cause_of_silence
from weave_router.core.paths.own_encryption import OwnEncryption
from weave_router.core.paths.peer_stages import PeerStages
from weave_router.core.paths.port_choice import PortChoice
from weave_router.core.paths.probing import Probing
from weave_router.core.paths.routing import Routing
from weave_router.core.paths.tunnel_health import path_state
from weave_router.core.planner import tunnels, wireguard
from weave_router.core.planner.peer_path import Cause, Health, PathKind, PeerPath, WireGuard
from weave_router.core.trust import Trust
from weave_router.core.unencrypted import Reason, why_not_with_peer


@dataclass(frozen=True, slots=True)
class Results:
    """What the steps of a decision have found. This module only reads it."""

    probing: Probing
    routing: Routing
    stages: PeerStages
    nat: NatEvidence
    owners: Mapping[Prefix, PeerName]
    ports: PortChoice


def build_paths(visit: Visit, found: Results) -> dict[PeerName, PeerPath]:
    """Returns the paths to the visited peers."""
    facts, own, ports, paths = visit.facts, visit.own, found.ports, {}
    endpoints = {name: facts.endpoints[name] for name in visit.peers if name in facts.endpoints}
    vteps = wireguard.overlay_ends(endpoints, facts.rings or {}) if own.names else {}
    for name, peer in visit.peers.items():
        at, trust = found.stages.peers[name].stage, found.stages.peers[name].trust
        route, verdict = found.routing.routes.get(name), found.probing.verdicts.get(name)
        is_mutual = trust is not None and trust.is_mutual
        path = PeerPath(
            peer.underlay,
            tunnels.ends(visit.options, peer, found.owners),
            found.routing.route(name),
            at,
            _wireguard(own, name, vteps[name]) if at.is_encrypted and name in vteps else None,
            on_fallback_port=name in ports.spare and at in (Stage.LISTEN, Stage.TRY),
            reopened=tuple(a for a in peer.underlay if a in ports.reopened),
            probe=found.probing.ends.get(name),
            allows_transit=not is_mutual
            and (at.is_encrypted or (at.is_plain and not visit.is_strict)),
            trust=trust,
            accepts_direct=bool(facts.direct_link(peer)),
            has_tunnel=path_choice.has_tunnel(route, verdict),
        )
        paths[name] = replace(path, health=_health(visit, found, name, path))
    return paths


def _wireguard(own: OwnEncryption, name: PeerName, vteps: tuple[Prefix, ...]) -> WireGuard:
    round_ = own.round_of(name)
    found, keys = own.device(round_)
    key = keys.get(name, b"")
    return WireGuard(
        naming.wireguard(round_),
        vteps,
        own.is_sleeve,
        has_headers=bool(key) and key not in found.without_headers,
        endpoint=found.places.get(key),
        is_tcp=own.takes_tcp(name),
    )


def _health(visit: Visit, found: Results, name: PeerName, path: PeerPath) -> Health:
    options, route, verdict = visit.options, path.route, found.probing.verdict(name)
    standing = found.stages.peers[name]
    is_trusted = route.via is None and Trust.CLEAR in (standing.trust, standing.applied_trust)
    reason = _why_not_encrypted(visit, found.stages, name, route.via)
    state, cause = path_state(
        path,
        verdict,
        has_ipv6=any(universe.family is Family.IPV6 for universe in options.universes),
        is_unproven=found.stages.lacks_encrypted_probe(route.via or name),
    )
    state, cause, chains = visit.facts.refusals.judge(name, state, cause)
    nat = found.nat.between(visit, visit.peers[name], route.via)
    if cause is Cause.NO_ANSWER and verdict.is_silent:
        cause = cause_of_silence(nat, path)
    return Health(
        state,
        cause,
        chains,
        mtu=0 if path.kind is PathKind.NONE else route.mtu or verdict.limit or options.mtu,
        is_narrowed=0 < route.mtu < (verdict.limit or inf),
        is_encrypted=reason is None,
        is_trusted=is_trusted,
        not_encrypted=None if is_trusted or visit.own.mode is Mode.OFF else reason,
        is_across_nat=nat is not Nat.NONE,
        is_behind_nat=nat is Nat.CLOSED or (nat is Nat.PASSABLE and found.nat.has_gateway(name)),
    )


def _why_not_encrypted(
    visit: Visit, stages: PeerStages, name: PeerName, via: PeerName | None
) -> Reason | None:
    facts, own = visit.facts, visit.own
    if not own.key or facts.has_flow_cache:
        return Reason.FAST_PATH if own.key else Reason.NO_OWN_KEY
    if stages.is_encrypted(own, via or name):
        return Reason.RELAY if via and facts.sends_clear(via) else None
    if via or name not in facts.present:
        return Reason.NO_RELAY if via else Reason.ABSENT
    offer = facts.offer(name) if name in facts.endpoints else None
    has_secret = offer is not None and own.secret_with(offer) is not None
    return why_not_with_peer(offer, has_secret=has_secret, has_session=own.has_session(name))
