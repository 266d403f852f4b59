"""Are packets to a peer encrypted, and are clear ones from it accepted? (docs/adr/0020)

Each router decides for itself. It depends on both modes, on the peer's key and on probes through
WireGuard. Two routers need not change at the same moment: the one that changes first sends nothing
that the other one drops.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass

from weave_router.core.key_change import START, Progress
from weave_router.core.trust import NO_CONSENT, Consent


class Mode(enum.StrEnum):
    """What a node sends and accepts. A cluster goes from `off` to `on` by way of `permissive`."""

    OFF = "off"
    PERMISSIVE = "permissive"
    ON = "on"


class Stage(enum.Enum):
    """The state of encryption between this node and a peer."""

    LISTEN = "listen"
    TRY = "try"
    SEND = "send"
    # Only in this state the node drops unencrypted packets of the peer.
    REFUSE = "refuse"
    # Replaces the two states above if both nodes trust each other (`trust`).
    TRUSTED = "trusted"
    # This node does not encrypt, and the peer accepts nothing else. So it gets no packets.
    HOLD = "hold"
    # The mode of the peer is not known yet, and may be `on`. So it gets no packets.
    WAIT = "wait"

    @property
    def is_plain(self) -> bool:
        """Does the peer get unencrypted packets?"""
        return self in (Stage.LISTEN, Stage.TRY, Stage.TRUSTED)

    @property
    def is_encrypted(self) -> bool:
        """Are packets to the peer encrypted? Without a key of the peer none are sent then."""
        return self in (Stage.SEND, Stage.REFUSE)

    @property
    def is_protected(self) -> bool:
        """Are packets to the peer encrypted, or in a trusted subnet? The mode `on` allows both."""
        return self.is_encrypted or self is Stage.TRUSTED


@dataclass(frozen=True, slots=True)
class Offer:
    """What a peer's document says of encryption."""

    mode: Mode = Mode.OFF
    # Of its WireGuard device; empty: it has none.
    key: bytes = b""
    # Of the device for the next round of keys.
    next_key: bytes = b""
    progress: Progress = START
    # The mesh secrets that it accepts, the current one first.
    secret_ids: tuple[str, ...] = ()
    consent: Consent = NO_CONSENT

    def key_of(self, round_: int) -> bytes:
        """The key of its device for this round; empty: it has none."""
        return {self.progress.round: self.key, self.progress.round + 1: self.next_key}.get(
            round_, b""
        )


NO_OFFER = Offer()


def stage(
    mode: Mode, offer: Offer | None, before: Stage, *, has_device: bool, is_answered: bool
) -> Stage:
    """The next state for one peer.

    `offer` is None while the peer's document is not known. `has_device`: this node has a WireGuard
    device with a key. `is_answered`: the peer answers probes through WireGuard.
    """
    if mode is Mode.ON:
        return Stage.REFUSE
    if offer is None and before is Stage.WAIT:
        return before
    if offer is None and before.is_encrypted:
        # A router that has lost its store is `off` until the documents tell the choice.
        return Stage.SEND if has_device else Stage.WAIT
    if mode is Mode.OFF or not has_device:
        is_refused = before is Stage.HOLD if offer is None else offer.mode is Mode.ON
        return Stage.HOLD if is_refused else Stage.LISTEN
    if offer is None:
        # Gossip may have lost its memory. Unencrypted packets must not come back for that.
        return Stage.SEND if before.is_protected or before is Stage.HOLD else Stage.LISTEN
    if offer.mode is Mode.ON:
        return Stage.SEND
    if offer.mode is Mode.OFF or not offer.key:
        return Stage.LISTEN
    return Stage.SEND if is_answered or before.is_protected else Stage.TRY
