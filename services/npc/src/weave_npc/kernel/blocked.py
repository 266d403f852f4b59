"""Counts the connections that policies block, in the table of the policies.

conntrack forgets a dropped packet. So a set tells the repetitions of a first packet from new
connections: by the ports, and for TCP also by the sequence number. It has the destination before
DNAT, because a Service may choose another pod for each repetition.
"""

from __future__ import annotations

import errno
from collections.abc import Iterator

from weave_model.prefix import Family
from weave_netlink.nftables import Code, Messages, SetFlag, Type, big, decide, expression
from weave_netlink.policy_table import TABLE
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkError, NetlinkSocket
from weave_netlink.wire import Request
from weave_npc.core.enforcement.rules import End, MidStream
from weave_npc.core.growth import Growth
from weave_npc.kernel import expressions
from weave_npc.kernel.expressions import ADDRESS, PROTOCOLS
from weave_npc.kernel.tally import ROOMY, SWEEP_S, Counted, Tally, asked
from weave_policy.facts import Protocol
from weave_policy.policy import Direction
from weave_runtime.tasks.cancelling import in_thread

_TALLIES = {direction: Tally(f"blocked-{direction}") for direction in Direction}
_ATTEMPTS = "attempts"
# The longest pause between two SYNs of Linux is 64 s.
_ATTEMPT_S = 70
_TRANSPORT, _META_MARK = 2, 3
_RETURN = decide(Code.RETURN)


def counting(direction: Direction) -> bytes:
    """The rule for a packet that is dropped afterwards. It overwrites the packet's mark."""
    return decide(Code.JUMP, f"{_ATTEMPTS}-{direction}")


def chains() -> dict[str, tuple[bytes, ...]]:
    """The rules behind `counting`, by chain."""
    found = {tally.name: tuple(tally.rules()) for tally in _TALLIES.values()}
    return found | {f"{_ATTEMPTS}-{each}": tuple(_first(each)) for each in Direction}


def sets(messages: Messages) -> Iterator[Request]:
    """Creates the sets of those chains."""
    flags = SetFlag.DYNAMIC | SetFlag.TIMEOUT
    for family in Family:
        name, key = f"{_ATTEMPTS}{family}", [*[ADDRESS[family]] * 2, *[Type.PORT] * 2, Type.MARK]
        yield messages.set(name, key, flags, size=ROOMY, timeout_s=_ATTEMPT_S, sweep_s=SWEEP_S)
    for tally in _TALLIES.values():
        yield from tally.sets(messages)


def set_names() -> set[str]:
    """Their names."""
    attempts = {f"{_ATTEMPTS}{family}" for family in Family}
    return attempts.union(*(tally.set_names() for tally in _TALLIES.values()))


def read(socket: NetlinkSocket, growths: dict[str, Growth]) -> dict[Direction, list[Counted]]:
    """The blocked connections since the readings in `growths`. Raises OSError."""
    found: dict[Direction, list[Counted]] = {}
    for direction, tally in _TALLIES.items():
        try:
            found[direction] = list(tally.read(socket, Messages(TABLE), growths))
        except NetlinkError as error:
            # The writer restores the table, and reports its loss.
            if error.errno != errno.ENOENT:
                raise
    return found


class BlockedReader:
    """Reads in the network namespace where the object was created."""

    def __init__(self) -> None:
        self._socket = NetlinkSocket(NETLINK_NETFILTER)
        self._growths: dict[str, Growth] = {}

    @property
    def is_idle(self) -> bool:
        """Whether no connection was blocked for some minutes."""
        return not any(each.known for each in self._growths.values())

    async def read(self) -> dict[Direction, list[Counted]]:
        """Those since the last call. Raises OSError."""
        return await in_thread(lambda: read(self._socket, self._growths))

    def close(self) -> None:
        """Closes the socket."""
        self._socket.close()


def _first(direction: Direction) -> Iterator[bytes]:
    set_mark = expression("meta", big(2, _META_MARK), big(3, 1))
    is_tcp = expressions.is_protocol(PROTOCOLS[Protocol.TCP])
    yield expressions.condition_expressions(MidStream()) + _RETURN
    yield is_tcp + expressions.payload(_TRANSPORT, 4, 4) + set_mark
    for family in Family:
        at, name = 2 * family.octets, f"{_ATTEMPTS}{family}"
        key = expressions.is_family(family) + expressions.address(End.SOURCE, family, 0)
        key += asked(family, family.octets) + expressions.payload(_TRANSPORT, 0, 2, at)
        key += expressions.payload(_TRANSPORT, 2, 2, at + 4) + expressions.meta(_META_MARK, at + 8)
        yield key + expressions.is_known(name) + key + expressions.refresh(name) + _RETURN
        yield key + expressions.refresh(name)
    yield decide(Code.GOTO, _TALLIES[direction].name)
