"""Performs the effects of ipam in order, as the service does."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable, Iterable

from weave_ipam.core.values.effects import Effect, Persist
from weave_ipam.core.values.records import Record


class EffectQueue:
    """Performs no effect before the commits in front of it.

    `commit` stores records. It returns False if that takes time, and then calls `committed`.
    """

    def __init__(
        self,
        rng: random.Random,
        perform: Callable[[Effect], None],
        commit: Callable[[list[Record]], bool],
    ) -> None:
        self._rng = rng
        self._perform = perform
        self._commit = commit
        self._effects: deque[Effect] = deque()
        # A commit is running, or a caller of `run` performs effects.
        self._is_busy = False

    def add(self, effects: Iterable[Effect]) -> None:
        """Performs these effects after all earlier ones."""
        self._effects.extend(effects)
        if self._effects and not self._is_busy:
            self._run()

    def committed(self) -> None:
        """The commit has ended."""
        self._is_busy = False
        self._run()

    def clear(self) -> None:
        """The service was killed."""
        self._effects.clear()
        self._is_busy = False

    def _run(self) -> None:
        self._is_busy = True
        while self._effects:
            effect = self._effects.popleft()
            if not isinstance(effect, Persist):
                self._perform(effect)
            elif not self._commit(self._batch(effect)):
                return
        self._is_busy = False

    def _batch(self, first: Persist) -> list[Record]:
        records = list(first.records)
        if self._rng.random() < 0.5:
            # One commit writes the records of later effects, too.
            later = [one for one in self._effects if isinstance(one, Persist)]
            records += [record for one in later for record in one.records]
            self._effects = deque(e for e in self._effects if not isinstance(e, Persist))
        return records
