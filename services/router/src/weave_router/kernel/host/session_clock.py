"""Times of WireGuard sessions that do not change when the clock of the node is set.

WireGuard reports each handshake in Unix time, but ends its session by the time since the boot.
"""

from __future__ import annotations

import time
from dataclasses import replace

from weave_netlink.wireguard import Device


class SessionClock:
    """Gives the Unix times of one device as if the clock was never set. All are in seconds."""

    def __init__(self) -> None:
        self._booted_at = _boot_time()
        # How far the clock was set forward until the last call.
        self._shift = 0
        # For each peer: the reported time of its last handshake, and the shift at that time.
        self._handshakes: dict[bytes, tuple[int, int]] = {}

    def steady(self, device: Device, now: float) -> tuple[Device, float]:
        """Returns the device and `now` with such times."""
        shifts = self._shift, round(_boot_time() - self._booted_at)
        known, self._handshakes, self._shift = self._handshakes, {}, shifts[1]
        # The caller may have read `now` just before the clock was set.
        now -= _nearest(shifts, now - time.time() + self._shift)
        peers = dict(device.peers)
        for key, peer in device.peers.items():
            at, shift = known.get(key, (0, 0))
            if at != peer.handshake_at:
                # This handshake is recent, but the clock may have been set before or after it.
                at = peer.handshake_at
                shift = _nearest(shifts, at - now)
            self._handshakes[key] = at, shift
            if at and shift:
                peers[key] = replace(peer, handshake_at=at - shift)
        return replace(device, peers=peers), now


def _nearest(shifts: tuple[int, int], difference: float) -> int:
    return min(shifts, key=lambda each: abs(difference - each))


def _boot_time() -> float:
    return time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
