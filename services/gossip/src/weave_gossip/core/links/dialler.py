"""All addresses that this peer dials, and the dials in flight.

peering/overlay.py decides which addresses are dialled.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random

from weave_gossip.core.effects import Dial
from weave_gossip.core.links.target import Target
from weave_gossip.core.messages import Refusal
from weave_model.peer import PeerName

# How many dials may start at once, and how many a second after that. Otherwise a thousand targets
# that refuse at once would cause a thousand dials in a row.
DIAL_BURST = 32
DIALS_PER_S = 16.0
# Addresses that peers named in refusals. They are needed only until the next dials.
MAX_HINTS = 64


class Dialler:
    """Knows all addresses to dial and starts the dials."""

    def __init__(self, rng: Random, direct: Iterable[str], now: float) -> None:
        self._rng = rng
        self._targets: dict[str, Target] = {}
        self.direct: dict[str, None] = dict.fromkeys(direct)
        self.hints: dict[str, None] = {}
        self._epoch = 0
        self._dials_by_epoch: dict[int, Target] = {}
        self._tokens = float(DIAL_BURST)
        self._refilled = now

    # What is wanted

    def connect(self, addresses: Sequence[str], *, replace: bool) -> None:
        """Adds or replaces the operator's targets, and clears their back-off."""
        if replace:
            self.direct.clear()
        for address in addresses:
            self.direct[address] = None
            target = self._targets.get(address)
            if target is not None:
                target.reset()

    def forget(self, addresses: Sequence[str]) -> None:
        for address in addresses:
            self.direct.pop(address, None)

    def hint(self, addresses: Iterable[str]) -> None:
        """Remembers addresses that another peer named in a refusal."""
        for address in addresses:
            self.hints[address] = None
        while len(self.hints) > MAX_HINTS:
            del self.hints[next(iter(self.hints))]

    def retain(self, addresses: set[str], now: float) -> None:
        """Forgets the state of all other addresses, except targets and those being dialled.

        Also forgets that an address was given up long ago, so that it is dialled again.
        """
        for address, target in list(self._targets.items()):
            is_wanted = address in addresses or address in self.direct
            if not target.is_dialling and (not is_wanted or target.may_start_again(now)):
                del self._targets[address]

    # Dialling

    @property
    def dialling(self) -> int:
        """How many dials are in flight."""
        return len(self._dials_by_epoch)

    def target(self, address: str, *, first_try: float = float("-inf")) -> Target:
        """The state of an address. An unknown address may be dialled from `first_try` on."""
        target = self._targets.get(address)
        if target is None:
            target = self._targets[address] = Target(address, first_try)
        return target

    def targets(self) -> list[Target]:
        return list(self._targets.values())

    def may_dial_at(self, now: float) -> float:
        """When the rate limit allows the next dial: `now` or later."""
        self._tokens = min(DIAL_BURST, self._tokens + (now - self._refilled) * DIALS_PER_S)
        self._refilled = now
        return now if self._tokens >= 1.0 else now + (1.0 - self._tokens) / DIALS_PER_S

    def dial(self, address: str) -> Dial:
        """Starts a dial. The caller has checked the back-off."""
        target = self.target(address)
        target.start()
        self._tokens -= 1.0
        self._epoch += 1
        self._dials_by_epoch[self._epoch] = target
        self.hints.pop(address, None)
        return Dial(address, self._epoch)

    def saw_epoch(self, epoch: int) -> None:
        """Keeps our epochs above those seen, so that the newer dial of a pair wins."""
        if epoch < 1 << 62:
            self._epoch = max(self._epoch, epoch)

    def identified(self, epoch: int, peer: PeerName) -> None:
        """The peer at the address of a running dial said its name."""
        target = self._dials_by_epoch.get(epoch)
        if target is not None:
            target.identify(peer)

    def connected(self, address: str, peer: PeerName) -> None:
        """A dial became a link."""
        target = self.target(address)
        target.connect(peer)
        self._end_dial(target)

    def failed(self, address: str, refusal: Refusal, now: float) -> None:
        """A dial made no link."""
        target = self.target(address)
        target.fail(refusal, now, self._rng)
        self._end_dial(target)

    def lost(self, address: str, reason: str, lived_s: float, now: float) -> None:
        """A link that this peer dialled ended after `lived_s` seconds."""
        target = self._targets.get(address)
        if target is not None:
            target.lose(reason, lived_s, now, self._rng)

    def encourage(self, address: str, not_before: float) -> None:
        """Clears the back-off, because the situation has changed."""
        target = self._targets.get(address)
        if target is not None:
            target.encourage(not_before)

    def encourage_all(self, now: float) -> None:
        """Clears the back-off of all addresses."""
        for address in self._targets:
            self.encourage(address, now)

    def delay(self, address: str, until: float) -> None:
        """Leaves the next dial to the other side for a while."""
        self.target(address).delay(until)

    def _end_dial(self, target: Target) -> None:
        for epoch, dialled in list(self._dials_by_epoch.items()):
            if dialled is target:
                del self._dials_by_epoch[epoch]
