"""Tells npc's table from a copy that a saved ruleset has brought back (docs/adr/0029).

A listing has all rules and elements, but not the state of a limit. So a rule with a limit of one
packet marks each new table as unsealed at its first packet. npc sends that packet itself, and then
removes the mark. A saved copy keeps the mark, so its connections never get SEALED_LABEL.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import suppress

from weave_netlink.nftables import Code, Messages, SetFlag, Type, decide
from weave_netlink.policy_table import TABLE
from weave_netlink.transactions import TransactionSocket
from weave_netlink.wire import Request
from weave_npc.kernel import expressions

CHAIN, UNSEALED = "seal", "unsealed"
# The longest period that nft lists. The limit is replaced well before it lets a packet pass again.
_PERIOD_S = 7 * 86400
RENEW_S = _PERIOD_S / 7
_OIFNAME, _EQUAL = 7, 0


def rule() -> bytes:
    """The only rule of the chain."""
    first = expressions.limit(1, 1, period_s=_PERIOD_S)
    return first + expressions.zero_key() + expressions.remember(UNSEALED)


def trigger() -> bytes:
    """The rule of the output hook that leads npc's packet there."""
    is_looped = expressions.meta(_OIFNAME) + expressions.compare(_EQUAL, b"lo".ljust(16, b"\0"))
    return is_looped + decide(Code.JUMP, CHAIN)


def labelling() -> Iterator[bytes]:
    """The rules that label a connection while the table is sealed."""
    yield decide(Code.JUMP, CHAIN)
    is_sealed = expressions.zero_key() + expressions.is_unknown(UNSEALED)
    yield is_sealed + expressions.set_label(expressions.SEALED_LABEL)


def declaration(messages: Messages) -> Request:
    """Creates the set with the mark. Its element never expires."""
    return messages.set(UNSEALED, [Type.MARK], SetFlag.DYNAMIC | SetFlag.TIMEOUT, size=1)


class Sealer:
    """Acts in the network namespace where the object was created."""

    def __init__(self) -> None:
        # A socket that sent to itself would make an established connection, which passes first.
        kind = socket.SOCK_DGRAM | socket.SOCK_NONBLOCK
        self._sender, self._receiver = (socket.socket(type=kind) for _ in range(2))

    def close(self) -> None:
        """Closes the sockets."""
        self._sender.close()
        self._receiver.close()

    def seal(self, kernel: TransactionSocket) -> None:
        """Replaces the limit, uses it up, and removes the mark. Raises OSError."""
        messages = Messages(TABLE)
        kernel.commit([messages.flush_chain(CHAIN), messages.rule(CHAIN, rule())])
        # A host without a loopback still gets its policies. Its table just stays unsealed.
        with suppress(OSError):
            for each in (self._sender, self._receiver):
                if not each.getsockname()[1]:
                    each.bind(("127.0.0.1", 0))
            self._sender.sendto(b"", self._receiver.getsockname())
            self._receiver.recv(1)
        kernel.commit([messages.flush_set(UNSEALED)])
