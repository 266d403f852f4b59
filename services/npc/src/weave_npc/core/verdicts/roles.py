"""Finds the client of a TCP connection whose handshake is not known.

The verdicts cannot tell: an allowed connection and a forbidden one may both be allowed in exactly
one direction. A socket that listens can, and so can ports that look like those of most programs.
"""

from __future__ import annotations

from typing import NamedTuple

# Linux gives clients this port or a higher one. Most servers have the second, or a lower one.
_FIRST_CLIENT_PORT, _LAST_SERVER_PORT = 32768, 9999


class Party(NamedTuple):
    """One end. `listens`: whether it accepts connections at its port. None: that is not known."""

    port: int
    listens: bool | None = None


def is_client(sender: Party, receiver: Party) -> bool | None:
    """Whether the sender has opened the connection. None: the signs are missing or disagree."""
    if sender.listens or receiver.listens:
        return None if sender.listens and receiver.listens else not sender.listens
    low, high = sorted((sender.port, receiver.port))
    signs = set()
    if low <= _LAST_SERVER_PORT and high >= _FIRST_CLIENT_PORT:
        signs.add(receiver.port == low)
    # This is a weaker sign, because a server may have closed its listening socket.
    if sender.listens is not receiver.listens:
        signs.add(sender.listens is False)
    return signs.pop() if len(signs) == 1 else None
