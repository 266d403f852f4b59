"""Recent failures of connections and links, for `weave status connections`.

The core forgets a link when it ends, so its last error is kept here. Refused inbound connections
are kept, too, by address. Both lists are limited, because unknown hosts can fill them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from weave_gossip.core.messages import MISMATCHES, Refusal, RefusalCode
from weave_model.peer import PeerName

# Long enough for an operator to look at both sides.
SHOWN_S = 600.0
# Normal events: a port scan or health check that leaves again, or two peers that dialled each
# other.
_UNREMARKABLE = frozenset({RefusalCode.UNSPECIFIED, RefusalCode.DUPLICATE})
# Normal ends of links: there is another one, or a better one.
_AGREED_ENDS = frozenset({RefusalCode.DUPLICATE, RefusalCode.SHED})
# How many refused hosts are kept.
MAX_REFUSED = 32
# For how many peers the last error is kept. More than a peer has links.
MAX_LOST = 256


@dataclass(frozen=True, slots=True)
class RefusedInbound:
    """An inbound connection that did not become a link."""

    address: str
    reason: str
    at: float
    settings_differ: bool = False


class Failures:
    """Has no I/O. `clock` returns seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._refused: dict[str, RefusedInbound] = {}
        self._lost: dict[PeerName, tuple[str, float]] = {}

    def refused(self, host: str, address: str, refusal: Refusal, reason: str) -> bool:
        """A connection from `host` was refused. Returns whether that is worth a log line.

        Keeps the last failure of each host.
        """
        if refusal.code in _UNREMARKABLE:
            return False
        self._refused.pop(host, None)
        differ = refusal.code in MISMATCHES
        self._refused[host] = RefusedInbound(address, reason, self._clock(), differ)
        if len(self._refused) > MAX_REFUSED:
            del self._refused[next(iter(self._refused))]
        return True

    def accepted(self, hosts: Iterable[str]) -> None:
        """A link to the peer at these addresses came up. Forgets their failures."""
        for host in hosts:
            self._refused.pop(host, None)

    def lost(self, peer: PeerName, refusal: Refusal) -> None:
        """A link to this peer ended."""
        if refusal.code in _AGREED_ENDS:
            return
        self._lost.pop(peer, None)
        self._lost[peer] = (refusal.reason, self._clock())
        if len(self._lost) > MAX_LOST:
            del self._lost[next(iter(self._lost))]

    def refused_inbound(self) -> list[RefusedInbound]:
        """The connections refused within SHOWN_S, oldest first."""
        oldest = self._clock() - SHOWN_S
        return [refused for refused in self._refused.values() if refused.at >= oldest]

    def of(self, peer: PeerName) -> str:
        """Why the last link to this peer ended. Empty if that is longer ago than SHOWN_S."""
        reason, at = self._lost.get(peer, ("", 0.0))
        return reason if at >= self._clock() - SHOWN_S else ""
