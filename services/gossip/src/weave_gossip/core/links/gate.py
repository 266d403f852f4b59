"""Limits inbound handshakes. The listener asks for each connection; there is no I/O here.

Known peers and unknown hosts have separate limits. So a flood of connections from unknown hosts
keeps no peer out. In each of the two groups every host has its own limit.
"""

from __future__ import annotations

import ipaddress
from collections import Counter
from collections.abc import Hashable
from dataclasses import dataclass

# All neighbours of a restarted peer dial it at once, so this many handshakes start without delay.
# Then one starts per REFILL_S, which limits the CPU time of a flood.
BURST = 20
REFILL_S = 0.05
# The other side gives up after 5 s without an answer.
LONGEST_WAIT_S = 4.0
# Waiting and running handshakes of a lane. Beyond that the oldest is cancelled. A handshake takes a
# few milliseconds, so the other side of the oldest one does not answer.
MAX_HANDSHAKES = 256
# How many of them one host may have, and how fast it may start new ones. Peers behind a NAT share
# an address.
MAX_PER_HOST = 32
HOST_REFILL_S = 0.1
# Differences of two times are inexact, by more the longer the machine runs.
_ROUNDING_S = 1e-6
# For how many hosts the rate is remembered. A forgotten host starts with a full bucket.
MAX_HOSTS = 1024


class TokenBucket:
    """Allows `size` tokens at once, then one per `refill_s` seconds."""

    def __init__(self, size: int, refill_s: float, now: float) -> None:
        self._refill_s = refill_s
        # When the bucket will be full again. Each token taken delays that.
        self._full_at = now
        self._window_s = size * refill_s

    def wait_s(self, now: float) -> float:
        """How many seconds until the next token."""
        wait_s = max(0.0, self._full_at - now) + self._refill_s - self._window_s
        return wait_s if wait_s > _ROUNDING_S else 0.0

    def take(self, now: float) -> float:
        """Takes a token. Returns how many seconds to wait before using it."""
        wait_s = self.wait_s(now)
        self._full_at = max(self._full_at, now) + self._refill_s
        return wait_s


class Paces:
    """A bucket for each sender, full at first. Beyond `max_senders` the oldest are forgotten."""

    def __init__(self, size: int, refill_s: float, max_senders: int) -> None:
        self._size = size
        self._refill_s = refill_s
        self._max_senders = max_senders
        self._buckets: dict[Hashable, TokenBucket] = {}

    def of(self, sender: Hashable, now: float) -> TokenBucket:
        """The bucket of this sender."""
        bucket = self._buckets.pop(sender, None) or TokenBucket(self._size, self._refill_s, now)
        self._buckets[sender] = bucket
        if len(self._buckets) > self._max_senders:
            del self._buckets[next(iter(self._buckets))]
        return bucket


@dataclass(frozen=True, slots=True, eq=False)
class Pass:
    """A place in a lane. The handshake may start after `wait_s` seconds."""

    host: str
    wait_s: float


class Lane:
    """Places for handshakes, oldest first."""

    def __init__(
        self,
        now: float,
        *,
        burst: int = BURST,
        max_handshakes: int = MAX_HANDSHAKES,
        max_per_host: int = MAX_PER_HOST,
    ) -> None:
        self._bucket = TokenBucket(burst, REFILL_S, now)
        self._max_handshakes = max_handshakes
        self._max_per_host = max_per_host
        self._passes: dict[Pass, None] = {}
        self._counts: Counter[str] = Counter()
        self._paces = Paces(max_per_host, HOST_REFILL_S, MAX_HOSTS)

    def enter(self, host: str, now: float) -> Pass | None:
        """Takes a place. None: this host has too many, or the whole lane has."""
        pace = self._paces.of(host, now)
        if (
            self._counts[host] >= self._max_per_host
            or pace.wait_s(now) > 0
            or self._bucket.wait_s(now) > LONGEST_WAIT_S
        ):
            return None
        pace.take(now)
        place = Pass(host, self._bucket.take(now))
        self._passes[place] = None
        self._counts[host] += 1
        return place

    def take_surplus(self) -> Pass | None:
        """The oldest place if there are too many. The caller cancels its handshake."""
        if len(self._passes) <= self._max_handshakes:
            return None
        oldest = next(iter(self._passes))
        self.leave(oldest)
        return oldest

    def leave(self, place: Pass) -> None:
        """The handshake is complete. Idempotent."""
        if place in self._passes:
            del self._passes[place]
            self._counts[place.host] -= 1
            if not self._counts[place.host]:
                del self._counts[place.host]


def network_of(address: str) -> str:
    """The key of an unknown host. For IPv6 it is the /64, because a host may use all of it."""
    host = ipaddress.ip_address(address.partition("%")[0])
    if host.version == 4:
        return address
    return str(ipaddress.ip_network((host, 64), strict=False))
