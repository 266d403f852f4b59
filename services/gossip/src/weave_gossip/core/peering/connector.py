"""Handles links that come up, fail and end, and tells the parts that depend on them.

overlay.py decides which links this peer wants, links/dialler.py when it may try an address, and
links/keepalive.py which links are alive.
"""

from __future__ import annotations

from collections.abc import Iterable

from weave_gossip.core.effects import LinkId, LogLevel
from weave_gossip.core.keys.keyring import Keyring
from weave_gossip.core.links.parts import Links
from weave_gossip.core.links.sender import Sender
from weave_gossip.core.links.table import LinkState
from weave_gossip.core.messages import Hello, Refusal, RefusalCode
from weave_gossip.core.peering.greeter import Greeter
from weave_gossip.core.peering.overlay import Overlay
from weave_gossip.core.publishing.own_links import OwnLinks
from weave_model.peer import PeerName

# Peers are often found many at a time. The overlay waits this long, so that it looks once for all.
OVERLAY_DELAY_S = 0.05
# One side closed the link for one of these reasons, so both peers are alive.
_AGREED_ENDS = frozenset({RefusalCode.SHED, RefusalCode.DUPLICATE})


class Connector:
    """Takes what the shell reports about links, and decides which to dial and to close."""

    def __init__(
        self,
        greeter: Greeter,
        links: Links,
        keyring: Keyring,
        own_links: OwnLinks,
        overlay: Overlay,
        outbox: Sender,
    ) -> None:
        self._greeter = greeter
        self._table = links.table
        self._keepalive = links.keepalive
        self._dialler = links.dialler
        self._keyring = keyring
        self._own_links = own_links
        self._overlay = overlay
        self._outbox = outbox
        self._overlay_due = outbox.now

    def next_deadline(self) -> float:
        return min(self._keepalive.next_deadline(), self._overlay_due)

    def keep_alive(self, now: float) -> None:
        """Pings silent links and closes dead ones."""
        for link, refusal in self._keepalive.run(now):
            self.close(link, refusal)

    def run(self, now: float) -> None:
        """Closes surplus links and dials new ones, when the overlay is due."""
        if now < self._overlay_due:
            return
        while (link := self._overlay.shed(now)) is not None:
            reason = "too many connections; this peer is reachable through others"
            self.close(link, Refusal(RefusalCode.SHED, reason, self._overlay.alternatives()))
        dials, self._overlay_due = self._overlay.dial(now)
        for dial in dials:
            self._outbox.log(LogLevel.INFO, f"->[{dial.address}] attempting connection")
            self._outbox.put(dial)

    # What the shell reports

    def established(
        self, link: LinkId, hello: Hello, *, outbound: bool, address: str, epoch: int
    ) -> None:
        """Both sides accepted the link. Of two links to one peer the one with precedence stays."""
        now = self._outbox.now
        precedence = self._greeter.precedence(hello, outbound=outbound, epoch=epoch)
        health = self._keepalive.new_health(pings_first=outbound)
        state = LinkState(link, hello, outbound, address, precedence, now, health)
        self._dialler.saw_epoch(epoch)
        if outbound:
            self._dialler.connected(address, hello.name)
        if self._replace(state):
            self._keyring.linked(hello.name, hello.key)
            self._keepalive.add(state)
            self._own_links.link_added()
        self._overlay_due = now

    def lost(self, link: LinkState, refusal: Refusal) -> None:
        """The stream ended, or the other side closed the link and said why."""
        now = self._outbox.now
        self._keepalive.remove(link, refusal.reason)
        if link.outbound:
            self._dialler.lost(link.address, refusal.reason, now - link.since, now)
        self._overlay.link_lost(link, now)
        self._own_links.link_removed(peer_is_alive=refusal.code in _AGREED_ENDS)
        self._overlay_due = now

    def moved(self, stranded: Iterable[LinkState]) -> None:
        """This host has other addresses, and lost those of some links. Other peers cannot dial
        it before they know the new ones, so this peer dials at once."""
        reason = "this host no longer has the address of this connection"
        for link in stranded:
            self.close(link, Refusal(RefusalCode.UNSPECIFIED, reason))
        self._dialler.encourage_all(self._outbox.now)
        self._overlay_due = self._outbox.now

    def dial_failed(self, address: str, refusal: Refusal) -> None:
        """A dial made no link."""
        self._dialler.failed(address, refusal, self._outbox.now)
        self._greeter.hint(refusal)
        self._outbox.log(
            LogLevel.INFO, f"->[{address}] error during connection attempt: {refusal.reason}"
        )
        self._overlay_due = self._outbox.now

    # What else changes the links that this peer wants

    def close(self, link: LinkState, refusal: Refusal) -> None:
        """Closes a link and tells the other side why."""
        self._outbox.close(link, refusal)
        self.lost(link, refusal)

    def targets_changed(self) -> None:
        self._overlay_due = self._outbox.now

    def peer_moved(self, peer: PeerName, *, reachable: bool | None) -> None:
        """A peer became reachable (True) or unreachable (False), or was removed (None)."""
        now = self._outbox.now
        if reachable is None:
            self._overlay.peer_is_gone(peer)
            self._keepalive.forget_peer(peer)
        elif reachable:
            self._overlay.peer_is_back(peer, now)
        else:
            self._overlay.peer_is_away(peer, now)
        self._overlay_due = min(self._overlay_due, now + OVERLAY_DELAY_S)

    # Inside

    def _replace(self, link: LinkState) -> bool:
        """Closes one of two links to the same peer. False: the new one."""
        present = self._table.to(link.peer)
        if present is None:
            return True
        reason = f"Multiple connections to {link.peer}({link.hello.nickname})"
        if present.hello.instance == link.hello.instance and present.precedence > link.precedence:
            self._outbox.close(link, Refusal(RefusalCode.DUPLICATE, reason))
            return False
        self.close(present, Refusal(RefusalCode.DUPLICATE, reason))
        return True
