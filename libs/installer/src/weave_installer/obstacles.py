"""Lets gossip wait before it serves, and tells the operator why."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence

from weave_installer.options import InstallOptions
from weave_kubernetes.pauses import Pauses
from weave_model.problem import Problem, Severity
from weave_runtime.lifecycle import preflight
from weave_runtime.problems import problem_file

_FIRST_PAUSE_S, _LONGEST_PAUSE_S = 0.1, 7.0

log = logging.getLogger(__name__)


async def wait_out(
    config: InstallOptions,
    obstacle: Callable[[], Awaitable[Problem | None]],
    others: Callable[[], Sequence[Problem]] = tuple,
) -> None:
    """Returns when `obstacle` finds none. Meanwhile the status and the log name it.

    `others` gives further problems for the status, which hold nothing back.
    """
    folder, pauses = config.socket_path.parent, Pauses(_FIRST_PAUSE_S, _LONGEST_PAUSE_S)
    told: Problem | None = None
    written: list[Problem] = []
    async with preflight.staying_up(config, lambda: told.cause if told else "starting"):
        while found := await obstacle():
            is_brief = found.severity is Severity.WAITING
            if found != told:
                level = logging.INFO if is_brief else logging.WARNING
                log.log(level, "%s. %s", found.cause, found.remedy)
            if written != (written := [found, *others()]):
                problem_file.write(folder, written)
            told = found
            await asyncio.sleep(_FIRST_PAUSE_S if is_brief else pauses.next_s())
    problem_file.write(folder, [])
