"""All inputs of the core: messages of handshakes, packets that wait, changes of peers, and time."""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field

from weave_sleeve.core.ciphers import Ciphers, Forged
from weave_sleeve.core.cookies import Gate, Postmark, Verdict
from weave_sleeve.core.effects import (
    Address,
    Close,
    Discard,
    Effect,
    Greet,
    Locate,
    PeerKey,
    Reply,
    Send,
    Session,
)
from weave_sleeve.core.indices import Indices
from weave_sleeve.core.messages import (
    CookieReply,
    Initiation,
    Malformed,
    Response,
    decode,
    encode,
)
from weave_sleeve.core.noise import KEY_BYTES, Initiator, Responder
from weave_sleeve.core.peer import Peer, Traffic

_PROLOGUE = b"WireGuard v1 zx2c4 Jason@zx2c4.com"
_TIMESTAMP = struct.Struct(">QI")
# TAI64N counts from 2 ** 62, and is ten seconds ahead of Unix time by its definition.
_TAI_OFFSET = (1 << 62) + 10
# The exact time would tell an observer about the load of the node.
_ROUNDED_NS = 1 << 24
# A peer begins a handshake every five seconds at most. Others are repeated by an attacker.
_BETWEEN_INITIATIONS_S = 0.02
NO_SHARED_KEY = bytes(KEY_BYTES)


@dataclass(frozen=True, slots=True)
class PeerOptions:
    """What the router says about a peer."""

    shared_key: bytes = field(default=NO_SHARED_KEY, repr=False)
    keep_alive_s: float | None = None


_UNKNOWN = PeerOptions()
_SILENCE = Traffic()


@dataclass(slots=True)
class _Member:
    """A peer with the state of its handshakes."""

    peer: Peer
    postmark: Postmark
    options: PeerOptions = _UNKNOWN
    # The handshake that this node has begun, and its index.
    initiator: Initiator | None = None
    index: int = 0
    # The highest timestamp that the peer has sent. An earlier one is a repeated message.
    timestamp: bytes = b""
    heard: float = float("-inf")

    def change(self, options: PeerOptions) -> None:
        """Takes what the router says now."""
        self.options = options
        self.peer.keep_alive(options.keep_alive_s)

    def begin(self, initiator: Initiator, index: int) -> None:
        """This node begins a handshake."""
        self.initiator, self.index = initiator, index

    def end_handshake(self) -> None:
        """The handshake of this node is over."""
        self.initiator = None

    def hear(self, timestamp: bytes, now: float) -> None:
        """The peer has begun a handshake."""
        self.timestamp, self.heard = timestamp, now


class Device:
    """One key pair, and the peers that may open a session with it."""

    def __init__(
        self, ciphers: Ciphers, private_key: bytes, draw: Callable[[int], bytes], epoch: float
    ) -> None:
        """`draw` gives random bytes. `epoch`: the Unix time at which `now` was zero. Peers refuse
        a later process with a smaller sum of the two."""
        self._ciphers = ciphers
        self._static = ciphers.key_pair(private_key)
        self._draw = draw
        self._epoch = epoch
        self.key = self._static.public
        self._gate = Gate(ciphers, self.key, draw)
        self._indices = Indices(draw)
        self._members: dict[PeerKey, _Member] = {}
        # Handshakes of this node, and open sessions.
        self._by_index: dict[int, _Member] = {}

    def set_peers(self, wanted: Mapping[PeerKey, PeerOptions]) -> list[Effect]:
        """Changes the peers to these. Sessions with peers that stay continue."""
        closed: list[Effect] = []
        for key in self._members.keys() - wanted.keys():
            member = self._members.pop(key)
            closed += [Close(session.index) for session in member.peer.sessions()]
            self._forget_attempt(member)
        for key, options in wanted.items():
            if key not in self._members:
                self._members[key] = _Member(Peer(key), Postmark(self._ciphers, key))
            self._members[key].change(options)
        return self._settled(closed)

    def adopt(self, key: PeerKey, session: Session, is_current: bool) -> bool:
        """Goes on with an open session of an earlier process. The current one of a peer comes
        first. False if there is no use for it."""
        member = self._members.get(key)
        if member is None or not member.peer.adopt(session, is_current):
            return False
        self._indices.occupy(session.index)
        self._by_index[session.index] = member
        return True

    def recall(self, key: PeerKey, timestamp: bytes) -> None:
        """Takes over the timestamp of the last handshake that a peer began with an earlier
        process."""
        self._members[key].hear(timestamp, float("-inf"))

    def opened(self, key: PeerKey) -> float | None:
        """When the last session with the peer was opened. None: there was none yet."""
        return self._members[key].peer.opened

    def has_session(self, key: PeerKey, now: float) -> bool:
        """Whether packets to the peer can be sent."""
        member = self._members.get(key)
        return member is not None and member.peer.has_session(now)

    def packet_waits(self, key: PeerKey, now: float) -> list[Effect]:
        """A packet to the peer cannot be sent without a session."""
        member = self._members.get(key)
        if member is None or not member.peer.want(now):
            return []
        return list(self._begin(member, now))

    def first_packet(self, index: int) -> list[Effect]:
        """The first packet of a session has come."""
        member = self._by_index.get(index)
        return self._settled(list(member.peer.confirmed(index)) if member else [])

    def tick(self, now: float, traffic: Mapping[PeerKey, Traffic]) -> list[Effect]:
        """To be called about once a second."""
        effects: list[Effect] = []
        for key, member in self._members.items():
            is_due, more = member.peer.tick(now, traffic.get(key, _SILENCE))
            effects += more
            if more and any(isinstance(effect, Discard) for effect in more):
                self._forget_attempt(member)
            if is_due:
                effects += self._begin(member, now)
        return self._settled(effects)

    def received(self, datagram: bytes, address: Address, now: float) -> list[Effect]:
        """A message of a handshake. Ignores what is malformed, forged or repeated."""
        try:
            message = decode(datagram)
            if isinstance(message, CookieReply):
                self._take_cookie(message, now)
                return []
            verdict = self._gate.judge(datagram, address, now)
            if verdict is Verdict.NEEDS_COOKIE:
                reply = self._gate.cookie_reply(message.sender, datagram, address, now)
                return [Reply(address, reply)]
            if verdict is Verdict.DROPPED:
                return []
            if isinstance(message, Initiation):
                return self._settled(list(self._answer(message, address, now)))
            return self._settled(list(self._finish(message, address, now)))
        except Forged, Malformed:
            return []

    def _begin(self, member: _Member, now: float) -> Iterator[Effect]:
        self._forget_attempt(member)
        index = self._indices.take()
        if index is None:
            return
        initiator = Initiator(
            self._ciphers, _PROLOGUE, self._static, self._draw(KEY_BYTES), member.peer.key
        )
        try:
            noise = initiator.write(self._timestamp(now))
        except Forged:
            # No node has such a public key.
            self._indices.release(index)
            return
        member.begin(initiator, index)
        self._by_index[index] = member
        datagram = encode(Initiation(index, noise))
        yield Send(member.peer.key, member.postmark.add_to(datagram, now))

    def _answer(self, message: Initiation, address: Address, now: float) -> Iterator[Effect]:
        responder = Responder(self._ciphers, _PROLOGUE, self._static)
        opened = responder.read(message.noise)
        member = self._members.get(opened.initiator)
        if member is None or opened.payload <= member.timestamp:
            return
        if now - member.heard < _BETWEEN_INITIATIONS_S:
            return
        noise, keys = responder.write(self._draw(KEY_BYTES), member.options.shared_key, b"")
        index = self._indices.take()
        if index is None:
            return
        member.hear(opened.payload, now)
        self._by_index[index] = member
        yield Greet(member.peer.key, opened.payload)
        yield Locate(member.peer.key, address)
        yield from member.peer.answered(Session(index, message.sender, now, False), keys)
        datagram = encode(Response(index, message.sender, noise))
        yield Send(member.peer.key, member.postmark.add_to(datagram, now))

    def _finish(self, message: Response, address: Address, now: float) -> Iterator[Effect]:
        member = self._by_index.get(message.receiver)
        if member is None or member.initiator is None or member.index != message.receiver:
            return
        _, keys = member.initiator.read(message.noise, member.options.shared_key)
        member.end_handshake()
        yield Locate(member.peer.key, address)
        session = Session(message.receiver, message.sender, now, True)
        yield from member.peer.begun(session, keys)

    def _take_cookie(self, reply: CookieReply, now: float) -> None:
        member = self._by_index.get(reply.receiver)
        if member is not None:
            member.postmark.take(reply, now)

    def _forget_attempt(self, member: _Member) -> None:
        if member.initiator is not None:
            member.end_handshake()
            del self._by_index[member.index]
            self._indices.release(member.index)

    def _settled(self, effects: list[Effect]) -> list[Effect]:
        """Makes the numbers of closed sessions free."""
        for effect in effects:
            if isinstance(effect, Close):
                del self._by_index[effect.index]
                self._indices.release(effect.index)
        return effects

    def _timestamp(self, now: float) -> bytes:
        seconds, rest = divmod(int((self._epoch + now) * 1_000_000_000), 1_000_000_000)
        return _TIMESTAMP.pack(_TAI_OFFSET + seconds, rest // _ROUNDED_NS * _ROUNDED_NS)
