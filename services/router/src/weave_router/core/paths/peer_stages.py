"""Decides the trust and the stage of each peer, and knows which of them the kernel follows."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core import trust
from weave_router.core.chosen_mode import is_outdated
from weave_router.core.encryption import Mode, Stage, stage
from weave_router.core.paths.agenda import Visit
from weave_router.core.paths.claims import Claims
from weave_router.core.paths.liveness import State
from weave_router.core.paths.own_encryption import OwnEncryption
from weave_router.core.paths.path_adoption import Inheritance
from weave_router.core.paths.probing import Probing
from weave_router.core.paths.routing import Routing
from weave_router.core.planner.inputs import Peer
from weave_router.core.planner.peer_path import PeerPath
from weave_router.core.trust import Consent, Pause, Trust


@dataclass(slots=True)
class Standing:
    """What the next decision must know about a peer. Only `PeerStages` changes it."""

    stage: Stage
    trust: Trust | None
    applied_trust: Trust | None
    pause: Pause | None = None
    # Since when the kernel leads its tunnel into WireGuard.
    encrypted_since: float | None = None
    # The router itself gives a silent peer an endpoint. So the one in a device proves the peer's
    # address only if the peer answered before the device was read.
    is_witness: bool = False
    sources: Sequence[Prefix] = ()


class PeerStages:
    """Owns the `Standing` of each peer. It only reads the parts that it is given."""

    def __init__(
        self, subnets: tuple[Prefix, ...], probing: Probing, routing: Routing, claims: Claims
    ) -> None:
        self.peers: Mapping[PeerName, Standing] = {}
        self._subnets = subnets
        self._probing, self._routing, self._claims = probing, routing, claims

    def remember(self, visit: Visit, inherited: Inheritance) -> None:
        """A new peer begins where the kernel of the last process left it."""
        visited = {}
        for name, peer in visit.peers.items():
            if (standing := self.peers.get(name)) is None:
                at, trusted = inherited.take(peer)
                standing = Standing(at, trusted, trusted)
            visited[name] = standing
        self.peers = visit.merged(self.peers, visited)

    def decide(self, visit: Visit, inherited: Inheritance) -> None:
        """Renews trust and stage. Both are inputs of the next decision, too."""
        was_plain = visit.own.mode is Mode.OFF and inherited.withheld_nothing
        for name, peer in visit.peers.items():
            standing = self.peers[name]
            was = standing.trust, standing.stage
            standing.trust = self._trust(visit, peer)
            standing.stage = self._stage(visit, name, was_plain=was_plain)
            if was != (standing.trust, standing.stage) or standing.pause:
                visit.again.add(name)

    def note_applied(self, paths: Mapping[PeerName, PeerPath], now: float) -> set[PeerName]:
        """Takes the paths that the kernel follows. Returns the peers for which that is news."""
        news = set()
        for name, peer in self.peers.items():
            if path := paths.get(name):
                is_encrypted = path.stage.is_encrypted
                if is_encrypted != (peer.encrypted_since is not None):
                    peer.encrypted_since = now if is_encrypted else None
                    news.add(name)
                if peer.applied_trust is not path.trust:
                    peer.applied_trust = path.trust
                    news.add(name)
        return news

    def note_witnesses(self) -> None:
        """Notes which peers answer, just before the devices are read."""
        for name, peer in self.peers.items():
            is_up = self._probing.verdict(name).state is State.UP
            peer.is_witness = is_up or (peer.trust is not None and peer.trust.accepts)

    def note_sources(self, own: OwnEncryption) -> set[PeerName]:
        """Takes the addresses from which peers answer. Returns the peers for which that is news."""
        news = set()
        for name, peer in self.peers.items():
            seen = (d.found.sources.get(d.keys.get(name, b"")) for d in own.devices.values())
            sources = tuple(each for each in seen if each) if peer.is_witness else ()
            if sources != peer.sources:
                peer.sources = sources
                news.add(name)
        return news

    def consent(self) -> Consent:
        """Names a peer as trusted only after the kernel accepts its plaintext."""
        both = {name: (peer.trust, peer.applied_trust) for name, peer in self.peers.items()}
        named = (name for name, pair in both.items() if all(t and t.accepts for t in pair))
        is_used = any(Trust.CLEAR in pair for pair in both.values())
        return Consent(self._subnets, trust.pack(named), is_used)

    def mutual(self) -> set[PeerName]:
        """Returns the peers that form a trusted pair with this node."""
        return {name for name, peer in self.peers.items() if peer.trust and peer.trust.is_mutual}

    def is_encrypted(self, own: OwnEncryption, name: PeerName) -> bool:
        """The kernel leads the tunnel into WireGuard, will go on so, and the peer answers there."""
        peer = self.peers.get(name)
        is_inside = peer and peer.stage.is_encrypted and peer.encrypted_since is not None
        return bool(is_inside) and own.has_session(name)

    def is_silent(self, own: OwnEncryption, name: PeerName) -> bool:
        """The peer has a session, but the probes inside it get no answer."""
        return self._probing.verdict(name).is_silent and self.is_encrypted(own, name)

    def lacks_encrypted_probe(self, name: PeerName) -> bool:
        """The tunnel is inside WireGuard, but all answered probes are older than that."""
        since = self.peers[name].encrypted_since if name in self.peers else None
        return since is not None and self._routing.quality(name).passed_at < since

    def _trust(self, visit: Visit, peer: Peer) -> Trust | None:
        facts, options, name = visit.facts, visit.options, peer.name
        if not self._subnets or visit.own.mode is Mode.OFF:
            return None
        standing, consent = self.peers[name], facts.offer(name).consent
        # The rules accept all addresses of a trusted peer.
        owns_all = self._claims.owned(options, peer) == peer.underlay
        if visit.own.is_pending:
            # Trust can end, but not begin. A missing document ends none: gossip may have lost it.
            agrees = name not in facts.endpoints or consent.accepts(options.name)
            stays = agrees and owns_all and trust.covers(self._subnets, peer.underlay)
            return standing.trust if stays else None
        is_down = self._probing.verdict(name).state is State.DOWN
        if standing.trust in (None, Trust.OUTSIDE, Trust.ONE_SIDED):
            # A changed option explains the last failure.
            standing.pause = None
        elif is_down and standing.trust is Trust.CLEAR:
            standing.pause = trust.pause_after(standing.pause, visit.now)
        is_paused = standing.pause is not None and visit.now < standing.pause.until
        is_relay = name in self._routing.used_relays
        return trust.judge(
            trust.Side(options.name, facts.underlay, Consent(self._subnets)),
            trust.Side(name, peer.underlay, consent),
            trust.Evidence(standing.sources if owns_all else (), is_down, is_relay, is_paused),
            standing.applied_trust or Trust.OUTSIDE,
        )

    def _stage(self, visit: Visit, name: PeerName, *, was_plain: bool) -> Stage:
        own, before, endpoint = visit.own, self.peers[name].stage, visit.facts.endpoints.get(name)
        if self.peers[name].trust is Trust.CLEAR:
            return Stage.TRUSTED
        if own.is_pending and own.mode is not Mode.ON:
            return Stage.SEND if before.is_protected else before
        if before is Stage.WAIT and (own.secrets == () or (was_plain and visit.facts.knows_mesh)):
            before = Stage.LISTEN
        if endpoint and is_outdated(endpoint.offer, endpoint.choice, own.choice):
            endpoint = None
        offer, is_answered = endpoint.offer if endpoint else None, own.has_session(name)
        after = stage(own.mode, offer, before, has_device=bool(own.key), is_answered=is_answered)
        # A relayed peer may never answer. Its idle tunnel must not keep the cluster from `on`.
        is_idle = own.chosen is Mode.ON and self._routing.route(name).via is not None
        return Stage.SEND if after is Stage.TRY and is_idle else after
