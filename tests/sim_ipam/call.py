"""The request of a caller of ipam, and its result."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from weave_ipam.core.values.effects import RequestId
from weave_ipam.core.values.results import Result
from weave_model.errors import DomainError

Outcome = Result | DomainError


@dataclass(slots=True)
class Call:
    """See the module."""

    request: RequestId
    done: Callable[[Outcome], None] | None = None
    outcome: Outcome | None = None
    given_up: bool = False

    @property
    def is_answered(self) -> bool:
        return self.outcome is not None
