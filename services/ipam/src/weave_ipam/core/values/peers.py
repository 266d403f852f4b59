"""The peers that gossip knows, in the form that ipam needs."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from weave_ipam.core.values.documents import Registration
from weave_ipam.core.values.results import PeerInfo
from weave_model.peer import PeerName
from weave_model.ring import Epoch


class Peers:
    """All peers that gossip knows, except this one."""

    def __init__(self, me: PeerName, nickname: str) -> None:
        self.me = me
        self.reachable: frozenset[PeerName] = frozenset()
        # The reason why this peer may not allocate: another machine has the same peer name, so it
        # would allocate the same addresses. Empty if there is no such machine.
        self.collision = ""
        # Whether another peer has been reachable since the start.
        self.has_met_others = False
        # The registrations in Coordination. Gossip may not know all of these peers.
        self.registered: Mapping[PeerName, Registration] = {}
        # The life and the stamp of the newest holdings that this process has seen of each peer.
        self.newest: dict[PeerName, tuple[Epoch, int]] = {}
        # Whether gossip has delivered its list.
        self.is_told = False
        self._nickname = nickname
        self._known: dict[PeerName, PeerInfo] = {}

    def replace(self, peers: Iterable[PeerInfo]) -> None:
        """Replaces the list of peers by all that gossip knows now."""
        known = {peer.name: peer for peer in peers}
        own = known.pop(self.me, None)
        self.collision = own.collision if own is not None else ""
        # ipam may have started before gossip told it the nickname.
        self._nickname = self._nickname or (own.nickname if own is not None else "")
        self._known, self.is_told = known, True
        self.reachable = frozenset(peer.name for peer in self._known.values() if peer.reachable)
        self.has_met_others |= bool(self.reachable)

    def register(self, registrations: Iterable[Registration]) -> None:
        """Replaces the registrations by all that Coordination has now."""
        self.registered = {each.peer: each for each in registrations}
        for peer in self.newest.keys() - self.registered.keys() - self._known.keys():
            del self.newest[peer]
        for peer, epoch, _, holdings in self.registered.values():
            if holdings is not None:
                seen = epoch, holdings.stamp
                self.newest[peer] = max(seen, self.newest.get(peer, seen))

    @property
    def names(self) -> Collection[PeerName]:
        """The names of all known peers, except this one."""
        return self._known.keys()

    @property
    def is_alone(self) -> bool:
        """Whether gossip has delivered its list, and the list has no other peer."""
        return self.is_told and not self._known

    @property
    def misses_one(self) -> bool:
        """Whether gossip or Coordination knows a peer that is not reachable."""
        return not all(map(self.is_reachable, (*self._known, *self.registered)))

    def is_reachable(self, peer: PeerName) -> bool:
        """Returns whether this peer can send messages to `peer`. It can always reach itself."""
        return peer == self.me or peer in self.reachable

    def info(self, peer: PeerName) -> PeerInfo | None:
        """Returns what gossip knows about another peer. None: gossip does not know it."""
        return self._known.get(peer)

    def nickname(self, peer: PeerName) -> str:
        """Returns the nickname of a peer. Empty if it is unknown."""
        if peer == self.me:
            return self._nickname
        found = self._known.get(peer) or self.registered.get(peer)
        return found.nickname if found is not None else ""

    def unregistered(self) -> list[PeerName]:
        """Returns the reachable peers without a registration."""
        return sorted(self.reachable.difference(self.registered))

    def label(self, peer: PeerName) -> str:
        """Returns `name(nickname)`, the form in which Weave Net prints peers."""
        nickname = self.nickname(peer)
        return f"{peer}({nickname})" if nickname else str(peer)

    def resolve(self, text: str) -> PeerName | None:
        """Returns the peer with this nickname, or else the peer name that `text` spells. None: it
        is neither, or several peers have the nickname."""
        found = [peer.name for peer in self._known.values() if peer.nickname == text]
        if self._nickname == text:
            found.append(self.me)
        if not found:
            found = [each.peer for each in self.registered.values() if each.nickname == text]
        if len(found) == 1:
            return found[0]
        try:
            return PeerName.parse(text)
        except ValueError:
            return None
