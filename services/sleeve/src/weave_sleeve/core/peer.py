"""The sessions with one peer, and the timers that renew them (6.1 to 6.5).

A peer has up to three sessions. Packets go out in the current one. The next one is open as soon as
this node has answered a handshake, and becomes the current one with its first packet. The previous
one still accepts packets that were in flight.

Either end may begin, also both at the same moment. Then both handshakes give a session, and the two
ends may send in different ones.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from weave_sleeve.core.effects import (
    Close,
    Discard,
    Effect,
    KeepAlive,
    Open,
    PeerKey,
    Session,
    Use,
)
from weave_sleeve.core.noise import Keys

RENEW_AFTER_S = 120.0
REJECT_AFTER_S = 180.0
GIVE_UP_AFTER_S = 90.0
RETRY_AFTER_S = 5.0
KEEP_ALIVE_AFTER_S = 10.0
# The end that began a session renews it. The other one does so if that has not happened. After two
# handshakes at the same moment, each end may use the session that the other one began.
_RENEWED_BY_OTHER_S = 2 * RETRY_AFTER_S


@dataclass(frozen=True, slots=True)
class Traffic:
    """What the packet loops know of a peer. Times are those of the monotonic clock.

    `sent`, `received`: the number of packets that were not empty.
    `unanswered`: when the first data packet left after the last packet from the peer.
    `unacknowledged`: when the first data packet came after the last packet to the peer.
    """

    sent: int = 0
    received: int = 0
    last_sent: float = float("-inf")
    unanswered: float | None = None
    unacknowledged: float | None = None


class Peer:
    """Decides when a handshake is due, and which session is used."""

    def __init__(self, key: PeerKey) -> None:
        self.key = key
        # How often the peer must hear from this node, for gateways that forget connections.
        self.keep_alive_s: float | None = None
        # When the last session was opened that this node has sent in.
        self.opened: float | None = None
        self.previous: Session | None = None
        self.current: Session | None = None
        self.next: Session | None = None
        self._attempts_since: float | None = None
        self._last_attempt = float("-inf")
        self._seen = Traffic()

    def keep_alive(self, every_s: float | None) -> None:
        """Sets how often the peer must hear from this node. None: only while packets need it."""
        self.keep_alive_s = every_s

    def sessions(self) -> Iterator[Session]:
        """All open sessions."""
        yield from (s for s in (self.previous, self.current, self.next) if s is not None)

    def has_session(self, now: float) -> bool:
        """Whether packets to the peer can be sent."""
        return self.current is not None and now - self.current.born < REJECT_AFTER_S

    def want(self, now: float) -> bool:
        """A packet waits for a session. Returns whether to begin a handshake now."""
        if self._attempts_since is None:
            self._attempts_since = now
        return self._attempt(now)

    def begun(self, session: Session, keys: Keys) -> Iterator[Effect]:
        """The peer answered the handshake of this node."""
        self._attempts_since = None
        yield Open(self.key, session, keys)
        yield from self._promote(session)

    def answered(self, session: Session, keys: Keys) -> Iterator[Effect]:
        """This node answered a handshake. The peer may not have got the answer yet."""
        if self.next is not None:
            yield Close(self.next.index)
        self.next = session
        yield Open(self.key, session, keys)

    def confirmed(self, index: int) -> Iterator[Effect]:
        """The first packet of a session has come."""
        if self.next is not None and self.next.index == index:
            session, self.next = self.next, None
            self._attempts_since = None
            yield from self._promote(session)

    def adopt(self, session: Session, is_current: bool) -> bool:
        """Goes on with a session of an earlier process. The current one comes first. False if there
        is no use for it."""
        if is_current:
            self.current, self.opened = session, session.born
        elif self.current is not None and session.born < self.current.born:
            if self.previous is not None:
                return False
            self.previous = session
        else:
            if self.next is not None:
                return False
            self.next = session
        return True

    def tick(self, now: float, traffic: Traffic) -> tuple[bool, list[Effect]]:
        """To be called about once a second. Returns whether to begin a handshake, and effects."""
        effects = list(self._expire(now))
        before, self._seen = self._seen, traffic
        if self._attempts_since is None:
            if self._is_due(now, before, traffic):
                self._attempts_since = now
        elif now - self._attempts_since >= GIVE_UP_AFTER_S:
            self._attempts_since = None
            effects.append(Discard(self.key))
        if self.current is not None and self._owes_packet(now, traffic):
            effects.append(KeepAlive(self.key))
        return self._attempt(now), effects

    def _attempt(self, now: float) -> bool:
        if self._attempts_since is None or now - self._last_attempt < RETRY_AFTER_S:
            return False
        self._last_attempt = now
        return True

    def _is_due(self, now: float, before: Traffic, traffic: Traffic) -> bool:
        silence = now - traffic.unanswered if traffic.unanswered is not None else 0.0
        if silence >= KEEP_ALIVE_AFTER_S + RETRY_AFTER_S:
            return True
        if self.current is None:
            return self.keep_alive_s is not None and self.next is None
        is_used = self.keep_alive_s is not None or (traffic.sent, traffic.received) != (
            before.sent,
            before.received,
        )
        patience = 0.0 if self.current.initiator else _RENEWED_BY_OTHER_S
        return is_used and now - self.current.born >= RENEW_AFTER_S + patience

    def _owes_packet(self, now: float, traffic: Traffic) -> bool:
        if traffic.unacknowledged is not None:
            return now - traffic.unacknowledged >= KEEP_ALIVE_AFTER_S
        return self.keep_alive_s is not None and now - traffic.last_sent >= self.keep_alive_s

    def _promote(self, session: Session) -> Iterator[Effect]:
        if self.previous is not None:
            yield Close(self.previous.index)
        self.previous, self.current = self.current, session
        self.opened = session.born
        yield Use(self.key, session.index)

    def _expire(self, now: float) -> Iterator[Effect]:
        for place in ("previous", "current", "next"):
            session: Session | None = getattr(self, place)
            if session is not None and now - session.born >= REJECT_AFTER_S:
                setattr(self, place, None)
                yield Close(session.index)
