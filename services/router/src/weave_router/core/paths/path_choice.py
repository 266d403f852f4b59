"""Chooses the path to each peer, from this node's probes and from what other nodes publish.

The order of preference:

1. Direct, without a tunnel: both nodes allow it, they are on one link, and its probes pass.
2. The tunnel, if its probes are answered or nothing is known about it.
3. A relay: a peer that this node reaches, and that says it reaches the target.

If there is no relay, the tunnel stays: the probes may be wrong, and removing the route would not
help. A relay passes packets on only to peers that it reaches without a relay. So packets are
relayed once and cannot loop.

Each node publishes only exceptions. So its document has a few bytes even if it reaches a thousand
peers.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from types import MappingProxyType

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.trust import NO_CONSENT, Consent

# With more exceptions the node itself is cut off and useless as a relay. The limit keeps the
# document below 5 kB.
MAX_EXCEPTIONS = 256
# They add 4 kB with IPv4, and 7 kB with IPv6.
MAX_GATEWAYS = 256


@dataclass(frozen=True, slots=True)
class Reach:
    """What a router publishes about its tunnels.

    It reaches all peers with the MTU that both ends allow, except those in `exceptions`. An MTU of
    0 means that it does not reach the peer.
    """

    exceptions: Mapping[PeerName, int] = field(default_factory=dict)
    # False: there are more exceptions than are listed.
    complete: bool = True
    # The peers whose packets come from an address that they do not have, with that address.
    gateways: Mapping[PeerName, Prefix] = field(default_factory=dict)
    # Those of the exceptions for which `PeerPath.is_nat_relay` holds.
    nat_relayed: frozenset[PeerName] = frozenset()

    def mtu_to(self, peer: PeerName, limit: int) -> int:
        """The MTU with which it can relay packets to a peer, at most `limit`. 0: it cannot."""
        if not self.complete:
            return 0
        return min(limit, self.exceptions.get(peer, limit))

    def without(self, peers: Collection[PeerName]) -> Reach:
        """The same, but it relays no packets to these peers."""
        if not peers:
            return self
        return replace(self, exceptions={**self.exceptions, **dict.fromkeys(peers, 0)})


@dataclass(frozen=True, slots=True)
class Direct:
    """A path without a tunnel: the device, and the result of its probes."""

    link: str
    verdict: Verdict
    # Of the pings alone.
    ping: Verdict | None = None


NOTHING_DIRECT: Mapping[PeerName, Direct] = MappingProxyType({})


def choose(
    own: PeerName,
    verdicts: Mapping[PeerName, Verdict],
    reaches: Mapping[PeerName, Reach],
    present: Collection[PeerName],
    before: Mapping[PeerName, Path],
    direct: Mapping[PeerName, Direct] = NOTHING_DIRECT,
    among: Iterable[PeerName] | None = None,
) -> dict[PeerName, Path]:
    """The path to every peer that is probed, or to those `among` them.

    `present`: peers in contact with the mesh; only these get a new relay. `before`: the previous
    paths. They stay while nothing is known, and they break ties. `direct`: peers that may be
    reached without a tunnel.
    """
    relays = _Relays(own, verdicts, reaches)
    paths = {}
    for peer in verdicts if among is None else among:
        verdict, was = verdicts[peer], before.get(peer, Path())
        way = direct.get(peer)
        if way is None or not _is_direct(way.verdict, was):
            tunnel = Path() if was.kind is PathKind.DIRECT else was
            is_known = peer in present or was.kind is PathKind.RELAY
            paths[peer] = _tunnel(relays, peer, tunnel, may_relay=is_known)
            # A host's firewall may drop only the probes, so pings are better than no path at all.
            is_lost = verdict.state is State.DOWN and paths[peer].kind is not PathKind.RELAY
            if not (is_lost and way and way.ping and _is_good(way.ping)):
                continue
        mtu = _route_mtu(way.verdict, was, PathKind.DIRECT)
        tunnel_mtu = _route_mtu(verdict, was, PathKind.VXLAN)
        paths[peer] = Path(PathKind.DIRECT, None, way.link, mtu, tunnel_mtu)
    return paths


def has_tunnel(route: Path | None, verdict: Verdict | None) -> bool | None:
    """See `PeerPath.has_tunnel`."""
    if route is None or route.kind is not PathKind.DIRECT:
        return True
    return None if verdict is None or verdict.state is State.UNKNOWN else _is_good(verdict)


def own_reach(verdicts: Mapping[PeerName, Verdict], present: Collection[PeerName]) -> Reach | None:
    """What this node publishes. None: too little is known yet.

    Peers that are gone are left out. Otherwise they would stay in every node's document.
    """
    if any(verdict.state is State.UNKNOWN for verdict in verdicts.values()):
        return None
    exceptions = {
        peer: verdict.mtu if _is_good(verdict) else 0
        for peer, verdict in verdicts.items()
        if peer in present and (not _is_good(verdict) or 0 < verdict.mtu < verdict.limit)
    }
    listed = dict(sorted(exceptions.items())[:MAX_EXCEPTIONS])
    return Reach(listed, complete=len(listed) == len(exceptions))


def cut_off(reaches: Mapping[PeerName, Reach]) -> frozenset[PeerName]:
    """Returns the peers that some node does not reach."""
    named = {peer for each in reaches.values() for peer, mtu in each.exceptions.items() if not mtu}
    # A broken tunnel is broken for both ends, so such a peer stands for those that no list has.
    return frozenset(named.union(peer for peer, each in reaches.items() if not each.complete))


def encrypted_relays(
    reaches: Mapping[PeerName, Reach],
    verdicts: Mapping[PeerName, Verdict],
    consents: Mapping[PeerName, Consent],
    trusted: Collection[PeerName],
) -> dict[PeerName, Reach]:
    """`reaches` without the ways that have a trusted pair of nodes as one of their two halves.

    `consents`: what the peers publish. `trusted`: the peers that form such a pair with this node.
    """
    needy = [peer for peer, verdict in verdicts.items() if peer in consents and is_bad(verdict)]
    return {
        relay: reach.without(
            [p for p in needy if consent.accepts(p) and consents[p].accepts(relay)]
        )
        for relay, reach in reaches.items()
        if relay not in trusted
        for consent in [consents.get(relay, NO_CONSENT)]
    }


def is_bad(verdict: Verdict) -> bool:
    """Whether the tunnel is known not to work. Only then the path depends on relays."""
    return verdict.state is not State.UNKNOWN and not _is_good(verdict)


def describe(path: Path, title: Callable[[PeerName], str] = str) -> str:
    """A path as short text for logs. `title` gives the readable name of a peer."""
    words = path.kind.value if path.via is None else f"{path.kind.value} via {title(path.via)}"
    return f"{words}, MTU {path.mtu}" if path.mtu else words


class _Relays:
    """The peers that this node reaches, and that say which others they reach."""

    def __init__(
        self,
        own: PeerName,
        verdicts: Mapping[PeerName, Verdict],
        reaches: Mapping[PeerName, Reach],
    ) -> None:
        self._own = own
        self.verdicts = verdicts
        self._reaches = reaches

    @cached_property
    def _known(self) -> set[PeerName]:
        return {p for p, v in self.verdicts.items() if _is_good(v) and p in self._reaches}

    def ways_to(self, peer: PeerName, only: PeerName | None = None) -> dict[PeerName, int]:
        """The relays that reach a peer, each with the MTU of that path."""
        ways = {}
        for relay in self._known & {only} if only else self._known:
            limit = self.verdicts[peer].limit
            mtu = self._reaches[relay].mtu_to(peer, limit) if relay != peer else 0
            if mtu:
                ways[relay] = min(mtu, self.verdicts[relay].mtu or self.verdicts[relay].limit)
        return ways

    def sure_ways_to(self, peer: PeerName, least_mtu: int) -> dict[PeerName, int]:
        """Returns the ways with at least this MTU whose relay has answered its last probe."""
        ways = self.ways_to(peer).items()
        return {r: mtu for r, mtu in ways if mtu >= least_mtu and not self.verdicts[r].is_in_doubt}

    def best(self, peer: PeerName, ways: Mapping[PeerName, int]) -> PeerName:
        """The relay with the largest MTU.

        Among equal ones a hash decides. So the choice stays the same, and different pairs of peers
        use different relays.
        """

        def rank(relay: PeerName) -> tuple[int, bytes]:
            return ways[relay], hashlib.sha256(self._own + peer + relay).digest()

        return max(ways, key=rank)


def _tunnel(relays: _Relays, peer: PeerName, before: Path, *, may_relay: bool) -> Path:
    """The path through a tunnel: the peer's own, or that of a relay."""
    verdict = relays.verdicts[peer]
    if verdict.state is State.UNKNOWN:
        return before
    ways = {}
    if may_relay and not _is_good(verdict):
        # A relay that still works spares the search among all peers.
        ways = (relays.ways_to(peer, before.via) if before.via else {}) or relays.ways_to(peer)
    if before.via in ways and relays.verdicts[before.via].is_in_doubt:
        # A needless move to an equal relay loses nothing, so one lost probe is reason enough.
        ways = relays.sure_ways_to(peer, ways[before.via]) or ways
    if not ways:
        return Path(PathKind.VXLAN, mtu=_route_mtu(verdict, before, PathKind.VXLAN))
    is_relayed = before.kind is PathKind.RELAY
    via = before.via if is_relayed and before.via in ways else relays.best(peer, ways)
    assert via is not None
    if is_relayed and via == before.via and not relays.verdicts[via].mtu:
        return before
    return Path(PathKind.RELAY, via=via, mtu=_if_narrow(ways[via], verdict))


def _is_direct(verdict: Verdict, before: Path) -> bool:
    if verdict.state is State.UNKNOWN:
        return before.kind is PathKind.DIRECT
    return _is_good(verdict)


def _is_good(verdict: Verdict) -> bool:
    return verdict.state is State.UP and not verdict.too_small


def _route_mtu(verdict: Verdict, before: Path, kind: PathKind) -> int:
    """The MTU of a route. An earlier value, perhaps of the previous process, stays for now."""
    mtu = verdict.mtu or (before.mtu if before.kind is kind else 0) or verdict.limit
    return _if_narrow(min(mtu, verdict.limit), verdict)


def _if_narrow(mtu: int, verdict: Verdict) -> int:
    """The MTU that a route needs. 0: none, because the device here sends no larger packets."""
    return mtu if mtu < (verdict.width or verdict.limit) else 0
