"""Asks everything that an ADD needs."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from weave_model.errors import DomainError

# Returns a reason, or an empty text. May raise DomainError.
Question = Callable[[], Awaitable[str]]


class Needs:
    """The questions to other services, and those that this host answers.

    `shortage`: the reason why pods get no address although all services work.
    """

    def __init__(
        self,
        services: Sequence[Question],
        *,
        local: Sequence[Question] = (),
        shortage: Callable[[], str] = str,
    ) -> None:
        self._services = services
        self._local = local
        self.shortage = shortage
        # The answers of the services as of the last question, which may have come from STATUS.
        self._of_services: list[str] = []

    async def failures(self, *, is_local: bool) -> list[str]:
        """The reasons why an ADD would fail. `is_local`: asks no service again."""
        if is_local:
            of_host = await _answers(self._local)
        else:
            self._of_services, of_host = await asyncio.gather(
                _answers(self._services), _answers(self._local)
            )
        return [*self._of_services, *of_host]


async def _answers(questions: Sequence[Question]) -> list[str]:
    answers = await asyncio.gather(*map(_ask, questions))
    return [answer for answer in answers if answer]


async def _ask(question: Question) -> str:
    try:
        return await question()
    except DomainError as error:
        return str(error)
