"""Counts the requests of container runtimes, for status and metrics."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import product

from weave_cni_shim.core.call import Command
from weave_cni_shim.core.frame import Answer, Request
from weave_runtime.metrics.latency import Latency


class Counters:
    """All answers since the start. A request with an unknown command is not counted."""

    def __init__(self) -> None:
        self._answers: Counter[tuple[str, bool]] = Counter()
        self.add_latency = Latency()

    def observe(self, request: Request, answer: Answer, seconds: float) -> None:
        """Counts one answer and the time until it was ready."""
        command, is_success = request.environ.get("CNI_COMMAND", ""), answer.exit_code == 0
        if command in set(Command):
            self._answers[command, is_success] += 1
        if command == Command.ADD and is_success:
            self.add_latency.observe(seconds)

    def __iter__(self) -> Iterator[tuple[Command, bool, int]]:
        """Each command with success or failure, and how often."""
        for command, is_success in product(Command, (True, False)):
            yield command, is_success, self._answers[command, is_success]

    @property
    def adds(self) -> int:
        """The successful ADDs."""
        return self._answers[Command.ADD, True]

    @property
    def dels(self) -> int:
        """The successful DELs, with those that were stored for later."""
        return self._answers[Command.DEL, True]

    @property
    def failures(self) -> int:
        """All failures."""
        return sum(count for _, is_success, count in self if not is_success)
