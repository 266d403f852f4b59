"""The hosts of known peers, for the limit on inbound connections."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from weave_gossip.core.status import PeerView
from weave_model.peer import PeerName
from weave_model.prefix import address_text
from weave_model.target import parse_target

# Many connections may arrive at once, so the set is not built for each.
_PERIOD_S = 1.0


class KnownHosts:
    """Addresses of peers and targets, at most a second old."""

    def __init__(
        self,
        peers: Mapping[PeerName, PeerView],
        targets: Callable[[], Iterable[str]],
        clock: Callable[[], float],
    ) -> None:
        self._peers = peers
        self._targets = targets
        self._clock = clock
        self._hosts: frozenset[str] = frozenset()
        self._until = clock()

    def __contains__(self, host: object) -> bool:
        """Whether a known peer or target has this address."""
        now = self._clock()
        if now >= self._until:
            self._hosts, self._until = frozenset(self._find()), now + _PERIOD_S
        return host in self._hosts

    def _find(self) -> Iterable[str]:
        for peer in self._peers.values():
            yield from map(address_text, peer.underlay_addresses)
            yield from peer.external_addresses
        for text in self._targets():
            yield parse_target(text, 1).host
