"""Finds out whether UDP passes again, from the handshakes of WireGuard. No I/O.

WireGuard makes a handshake every two minutes. A copy of its first message goes over UDP. If the
answer comes over UDP, packets pass in both directions, through the port that WireGuard uses. The
other node needs to do nothing for it: it ignores the second copy.

The node that began a handshake also begins the next one. If that is the other node, its copies do
not reach a node behind NAT. So such a node also copies its answers. The other node confirms an
answer with its first packet, which then comes over UDP.
"""

from __future__ import annotations

# If the other node got the copy but its answer is lost, WireGuard tries again after five seconds.
# That attempt must not go over UDP.
PAUSE_S = 60.0

# Each message begins with its type. The reply repeats the index of the sender. An attacker who does
# not see the copy cannot know it.
_BEGIN, _ANSWER, _TYPE = b"\1\0\0\0", b"\2\0\0\0", slice(0, 4)
HANDSHAKE_BYTES = {_BEGIN: 148, _ANSWER: 92}
_INDEX, _REPEATED_IN_ANSWER = slice(4, 8), slice(8, 12)
_PACKET = b"\4\0\0\0"


class Trial:
    """Decides which datagrams also go over UDP. One for each connection."""

    def __init__(self, now: float, *, is_behind_nat: bool = False) -> None:
        """WireGuard has just tried UDP in vain."""
        self._next = now + PAUSE_S
        # If UDP passes in one direction only, a copy can cost packets. So one of the nodes copies.
        self._types = (_BEGIN, _ANSWER) if is_behind_nat else (_BEGIN,)
        self._copy = b""

    def includes(self, datagram: bytes, now: float) -> bool:
        """Whether a copy of this datagram goes over UDP."""
        if not any(_is(kind, datagram) for kind in self._types) or now < self._next:
            return False
        self._next = now + PAUSE_S
        self._copy = datagram
        return True

    def is_passed(self, datagram: bytes) -> bool:
        """Whether a datagram that came over UDP replies to the copy."""
        if _is(_BEGIN, self._copy):
            is_reply, repeated = _is(_ANSWER, datagram), datagram[_REPEATED_IN_ANSWER]
        else:
            is_reply, repeated = datagram[_TYPE] == _PACKET, datagram[_INDEX]
        if not (self._copy and is_reply and repeated == self._copy[_INDEX]):
            return False
        # Repeated replies say nothing new.
        self._copy = b""
        return True


def _is(kind: bytes, datagram: bytes) -> bool:
    return datagram[_TYPE] == kind and len(datagram) == HANDSHAKE_BYTES[kind]
