"""An entry of the one list of problems that all tools print."""

from __future__ import annotations

import enum
from dataclasses import dataclass


class Severity(enum.IntEnum):
    """In the order of the list. The numbers are those of weave.types.v1.Severity."""

    # Pods cannot start, lose traffic, or lack their policies.
    ERROR = 1
    # Something is wrong, but pods work.
    WARNING = 2
    # A service waits for something else. That is never the root cause.
    WAITING = 3


@dataclass(frozen=True, slots=True)
class Problem:
    """`kind` is a fixed word for programs. `cause` and `remedy` are for people, and have no final
    full stop. `remedy` begins with a capital letter."""

    service: str
    kind: str
    severity: Severity
    cause: str
    remedy: str

    @property
    def headline(self) -> str:
        """The service and the cause."""
        names_service = self.cause.startswith(f"{self.service} ")
        return self.cause if names_service else f"{self.service}: {self.cause}"

    def __str__(self) -> str:
        return f"{self.headline}. {self.remedy}"
