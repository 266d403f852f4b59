"""One peer of the exploration: the real core, put away as bytes between two inputs.

What a core does depends on its own state and the input alone. So each pair is computed once,
whatever the other peers did meanwhile.

The core is interpreted. pickle cannot load the classes that `scripts/compile-cores` builds.
"""

from __future__ import annotations

import pickle
import random
from collections.abc import Iterable
from operator import attrgetter
from typing import Any, NamedTuple

from tests.explore_ipam.key import key_of
from weave_ipam.core.allocator import Allocator
from weave_ipam.core.effects import Effect, Persist
from weave_ipam.core.options import Options
from weave_ipam.core.records import State
from weave_ipam.testing.stored_state import with_records
from weave_model.prefix import Family, Prefix
from weave_model.ring import RingDocument

# An input: the name of a method, as seen from `Allocator`, and its arguments without the time.
Input = tuple[str, tuple[Any, ...]]
# Some deadlines in a row change nothing.
MAX_DEADLINES = 40
START = 1_700_000_000.0


class Chance(random.Random):
    """Random numbers that depend only on how many were drawn. So the state is one number, not
    625.
    """

    def __init__(self, drawn: int = 0) -> None:
        super().__init__(0)
        self._drawn = drawn

    def random(self) -> float:
        """A number from 0 up to, but not including, 1."""
        return self.getrandbits(53) / (1 << 53)

    def getrandbits(self, k: int, /) -> int:
        """A number with this many bits."""
        self._drawn += 1
        return (self._drawn * 0x9E3779B97F4A7C15 & (1 << 64) - 1) >> max(0, 64 - k)

    def __reduce__(self) -> tuple[type[Chance], tuple[int]]:
        return Chance, (self._drawn,)


class Snapshot(NamedTuple):
    """The state of a running peer that is compared and printed."""

    # The core itself, as an index of `Nodes`.
    core: int
    document: RingDocument | None
    # The blocks from which the peer may allocate now.
    held: tuple[Prefix, ...]
    # The state of the core and of its store, without times and random numbers (`key.py`).
    key: int


class Nodes:
    """All states of all peers so far."""

    def __init__(self) -> None:
        self._cores: list[bytes] = []
        self._known: dict[bytes, int] = {}
        self._done: dict[tuple[int, str, int], tuple[Snapshot, tuple[Effect, ...]]] = {}
        self._numbers: dict[str, int] = {}

    def start(self, options: Options, state: State) -> tuple[Snapshot, tuple[Effect, ...]]:
        """Starts the service with the contents of its store."""
        core = Allocator(options, state, Chance(), START)
        return self._put(core, state, START)

    def take(self, node: Snapshot, step: Input) -> tuple[Snapshot, tuple[Effect, ...]]:
        """Passes one input to the core. Returns its next state and its effects."""
        place = (node.core, step[0], self.number(repr(step[1])))
        if place not in self._done:
            core, state, now = pickle.loads(self._cores[node.core])
            if step[0] == "tick":
                self._done[place] = self._wait(node, core, state, now)
            else:
                attrgetter(step[0])(core)(*step[1], now)
                self._done[place] = self._put(core, state, now)
        return self._done[place]

    def _wait(
        self, node: Snapshot, core: Allocator, state: State, now: float
    ) -> tuple[Snapshot, tuple[Effect, ...]]:
        """Lets time pass until the peer does something. A state that differs only in time is not
        new.
        """
        for _ in range(MAX_DEADLINES):
            deadline = core.next_deadline()
            if deadline is None:
                break
            now = max(now, deadline)
            core.tick(now)
            effects = core.take_effects()
            if effects or self.number(key_of(core, state)) != node.key:
                return self._put(core, state, now, effects)
        return node, ()

    def state(self, node: Snapshot) -> State:
        """The contents of the peer's store."""
        state: State = pickle.loads(self._cores[node.core])[1]
        return state

    def number(self, text: str) -> int:
        """A small number for a long text."""
        return self._numbers.setdefault(text, len(self._numbers))

    def _put(
        self, core: Allocator, state: State, now: float, effects: Iterable[Effect] = ()
    ) -> tuple[Snapshot, tuple[Effect, ...]]:
        effects = [*effects, *core.take_effects()]
        while more := core.take_effects():
            effects += more
        for effect in effects:
            if isinstance(effect, Persist):
                state = with_records(state, effect.records)
        stored = pickle.dumps((core, state, now), protocol=5)
        index = self._known.setdefault(stored, len(self._cores))
        if index == len(self._cores):
            self._cores.append(stored)
        ring = core._pools[Family.IPV4].ring
        gives = core._progress.obstacle() is None
        snapshot = Snapshot(
            index, ring.own, tuple(ring.held()) if gives else (), self.number(key_of(core, state))
        )
        return snapshot, tuple(effects)
