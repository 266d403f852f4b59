"""One step of a packet's way, with its evidence."""

from __future__ import annotations

import enum
from dataclasses import dataclass


class Result(enum.Enum):
    """What the facts say about a step. The value is shown to the user."""

    PASSES = "ok"
    STOPS = "STOP"
    # It may matter, but the facts do not decide it.
    OPEN = "?"
    # Worth knowing, but not the reason for a failure of this connection.
    NOTE = "note"
    # Only another node knows.
    ELSEWHERE = "ask"


@dataclass(frozen=True, slots=True)
class Step:
    """`text` is one sentence without a full stop. `advice` says what to do about it."""

    part: str
    result: Result
    text: str
    advice: str = ""
    # It stops only some packets or connections. So one that works does not disprove it.
    is_partial: bool = False

    @property
    def is_blocking(self) -> bool:
        """Whether the packet ends here."""
        return self.result is Result.STOPS


def passes(part: str, text: str) -> Step:
    """The packet passes here."""
    return Step(part, Result.PASSES, text)


def stops(part: str, text: str, advice: str = "") -> Step:
    """The packet ends here."""
    return Step(part, Result.STOPS, text, advice)


def stops_some(part: str, text: str, advice: str) -> Step:
    """Some packets or connections end here, but not all."""
    return Step(part, Result.STOPS, text, advice, is_partial=True)


def hidden(part: str, text: str, advice: str) -> Step:
    """A proxy decides, so a connection that is accepted proves nothing about this step."""
    return Step(part, Result.OPEN, text, advice, is_partial=True)


def unclear(part: str, text: str, advice: str = "") -> Step:
    """The facts do not show whether the packet passes."""
    return Step(part, Result.OPEN, text, advice)
