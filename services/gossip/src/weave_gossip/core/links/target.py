"""An address that this peer dials, and its back-off.

After a failure an address waits 2 s. Each further wait is half as long again, up to 6 minutes,
times a random factor of 0.5 to 1.5. A link that lasted over 60 s resets this. No retry can change
some refusals (this peer itself, a name collision). Then the address waits until the operator says
`connect` again, or for GIVEN_UP_S.
"""

from __future__ import annotations

from random import Random

from weave_gossip.core.messages import MISMATCHES, PERMANENT_REFUSALS, Refusal
from weave_model.peer import PeerName

# The back-off of Weave Net, which users know.
FIRST_INTERVAL_S = 2.0
INTERVAL_GROWTH = 1.5
LONGEST_INTERVAL_S = 360.0
STABLE_AFTER_S = 60.0
NEVER = float("inf")
# Another host on the way may have led the connection to the wrong peer, by mistake or on purpose.
GIVEN_UP_S = 3600.0


class Target:
    """One address and the result of the last dial. Only its own methods change it."""

    __slots__ = (
        "_given_up",
        "address",
        "interval_s",
        "is_dialling",
        "last_error",
        "next_try",
        "peer",
        "settings_differ",
    )

    def __init__(self, address: str, first_try: float) -> None:
        self.address = address
        self.next_try = first_try
        self.interval_s = FIRST_INTERVAL_S
        self.is_dialling = False
        # The peer that answered there.
        self.peer: PeerName | None = None
        self.last_error = ""
        self.settings_differ = False
        # When the last refusal came that no retry can change.
        self._given_up = NEVER

    def reset(self) -> None:
        """Clears the back-off, also after a refusal that no retry can change."""
        self.next_try = float("-inf")
        self.interval_s = FIRST_INTERVAL_S
        self._given_up = NEVER

    def start(self) -> None:
        """A dial starts."""
        assert not self.is_dialling
        self.is_dialling = True

    def identify(self, peer: PeerName) -> None:
        """The peer at this address said its name."""
        self.peer = peer

    def connect(self, peer: PeerName) -> None:
        """The dial became a link."""
        self.is_dialling = False
        self.peer = peer
        self.last_error = ""
        self.settings_differ = False

    def fail(self, refusal: Refusal, now: float, rng: Random) -> None:
        """The dial made no link."""
        self.is_dialling = False
        self.last_error = refusal.reason
        self.settings_differ = refusal.code in MISMATCHES
        if refusal.code in PERMANENT_REFUSALS:
            self.next_try = NEVER
            self._given_up = now
        else:
            self._back_off(now, rng)

    def lose(self, reason: str, lived_s: float, now: float, rng: Random) -> None:
        """The link to this address ended after `lived_s` seconds."""
        self.last_error = reason
        if lived_s > STABLE_AFTER_S:
            self.interval_s = FIRST_INTERVAL_S
            self.next_try = now
        else:
            self._back_off(now, rng)

    def encourage(self, not_before: float) -> None:
        """Clears the back-off, because the situation has changed."""
        if self.next_try != NEVER:
            self.interval_s = FIRST_INTERVAL_S
            self.next_try = min(self.next_try, not_before)

    def may_start_again(self, now: float) -> bool:
        """Whether the address was given up so long ago that it may lead elsewhere now."""
        return now >= self._given_up + GIVEN_UP_S

    def delay(self, until: float) -> None:
        """Does not dial before this time."""
        self.next_try = max(self.next_try, until)

    def _back_off(self, now: float, rng: Random) -> None:
        self.next_try = now + self.interval_s * rng.uniform(0.5, 1.5)
        self.interval_s = min(self.interval_s * INTERVAL_GROWTH, LONGEST_INTERVAL_S)
