"""The mode of encryption that an operator has chosen for all nodes, and the way there.

Each node takes its own steps. It reads in the documents of the other nodes whether a step would
cost a packet. So a cluster changes without a common moment.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from weave_router.core.encryption import Mode, Offer


@dataclass(frozen=True, slots=True, order=True)
class Choice:
    """A mode for the whole cluster. Of two choices the higher one counts, so all nodes agree."""

    at_ms: int
    mode: Mode


@dataclass(frozen=True, slots=True)
class Said:
    """What another node publishes. `mode` is None while there is no document."""

    mode: Mode | None
    sends_clear: bool


@dataclass(frozen=True, slots=True)
class StoredMode:
    """What a restarted router continues with. `option` is that of its last start."""

    mode: Mode
    option: Mode
    choice: Choice | None = None


def latest(choices: Iterable[Choice | None]) -> Choice | None:
    """The choice that counts."""
    return max((choice for choice in choices if choice is not None), default=None)


def choose(mode: Mode, now_ms: int, before: Choice | None) -> Choice:
    """A new choice that counts more than the one before, also if that node's clock is ahead."""
    return Choice(max(now_ms, before.at_ms + 1) if before is not None else now_ms, mode)


def is_outdated(offer: Offer, known_there: Choice | None, choice: Choice | None) -> bool:
    """Does a peer say `off` only because it does not know the latest choice yet?

    Such a document must not bring unencrypted packets back. The peer has a key, so it accepts
    encrypted ones.
    """
    if choice is None or choice.mode is Mode.OFF or offer.mode is not Mode.OFF:
        return False
    return bool(offer.key) and (known_there is None or known_there < choice)


def next_mode(mode: Mode, chosen: Mode, others: Collection[Said], *, sends_clear: bool) -> Mode:
    """The next mode of a node on its way to the chosen one. `sends_clear`: this node does.

    A node that is `on` drops unencrypted packets. So a node becomes `on` when no node sends any,
    and `off` when no node is `on`.
    """
    if chosen is mode or mode is not Mode.PERMISSIVE:
        return chosen if chosen is mode else Mode.PERMISSIVE
    if chosen is Mode.OFF:
        is_safe = all(each.mode in (Mode.OFF, Mode.PERMISSIVE) for each in others)
    else:
        encrypts = (Mode.PERMISSIVE, Mode.ON)
        is_safe = not sends_clear and all(
            each.mode in encrypts and not each.sends_clear for each in others
        )
    return chosen if is_safe else mode
