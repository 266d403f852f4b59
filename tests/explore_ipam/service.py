"""One process of ipam in the exploration: the real core, its store, and its calls to Coordination.

A compiled core cannot be copied. But it is pure, so the same inputs build an equal one.
"""

from __future__ import annotations

import random
from collections import deque
from operator import attrgetter
from typing import Any, NamedTuple

from weave_ipam.core.allocator import Allocator
from weave_ipam.core.documents import Fence
from weave_ipam.core.effects import (
    Effect,
    Persist,
    Publish,
    ReadFence,
    ReadReturns,
    RegisterReturn,
    SendMessage,
    WriteFence,
)
from weave_ipam.core.options import Options
from weave_ipam.core.records import State
from weave_ipam.testing.stored_state import with_records
from weave_model.peer import PeerName
from weave_model.ring import FIRST, Ended, RingDocument

START = 1_700_000_000.0


class Input(NamedTuple):
    """The name of a method, as seen from `Allocator`, and its arguments around the time."""

    method: str
    before: tuple[Any, ...] = ()
    after: tuple[Any, ...] = ()


class Records(NamedTuple):
    """The contents of Coordination, in the order of the peers."""

    fences: tuple[Fence, ...] = ()
    returns: tuple[Ended, ...] = ()

    def fence_of(self, peer: PeerName) -> Fence | None:
        """Returns the fence of a peer. None: it has none."""
        return next((each for each in self.fences if each.peer == peer), None)


class History(NamedTuple):
    """All that a process has got: its store at the start, and each input with its time."""

    options: Options
    # This differs for each start of one peer.
    start: int
    state: State
    inputs: tuple[tuple[Input, float], ...] = ()


class Chance(random.Random):
    """Counts instead of drawing. So the number of a claim does not depend on other events."""

    def __init__(self, start: int) -> None:
        super().__init__(0)
        self._claims = 1000 * start

    def random(self) -> float:
        """The jitter of each timer."""
        return 0.5

    def getrandbits(self, k: int, /) -> int:
        """The next number of a claim. A choice from a list needs few bits, and gets 0."""
        if k < 32:
            return 0
        self._claims += 1
        return self._claims


class Service:
    """A process after its `history`. `state` is its store at that time.

    Coordination answers at once. `documents` and `messages` are the new effects for other peers.
    """

    def __init__(self, history: History, state: State, records: Records) -> None:
        self.core = Allocator(history.options, history.state, Chance(history.start), START)
        self.history = history
        self.state = state
        self.now = START
        self.documents: list[RingDocument] = []
        self.messages: list[SendMessage] = []
        self._fences = {each.peer: each for each in records.fences}
        self._returns = {each.peer: each.epoch for each in records.returns}
        for each, now in history.inputs:
            self.now = now
            self._call(each)

    @property
    def records(self) -> Records:
        """The contents of Coordination."""
        returns = tuple(Ended(*each) for each in sorted(self._returns.items()))
        return Records(tuple(sorted(self._fences.values())), returns)

    def take(self, first: Input) -> None:
        """Passes an input to the core, and then all answers of Coordination."""
        inputs = deque([first])
        while inputs:
            each = inputs.popleft()
            self.history = self.history._replace(inputs=(*self.history.inputs, (each, self.now)))
            inputs.extend(filter(None, map(self._perform, self._call(each))))

    def _call(self, each: Input) -> list[Effect]:
        attrgetter(each.method)(self.core)(*each.before, self.now, *each.after)
        return list(self.core.take_effects())

    def _perform(self, effect: Effect) -> Input | None:
        """Returns the answer of Coordination, if the effect has one."""
        match effect:
            case Persist():
                self.state = with_records(self.state, effect.records)
            case Publish(value=RingDocument() as document):
                self.documents.append(document)
            case SendMessage():
                self.messages.append(effect)
            case ReadFence():
                fence, life = self._fences.get(effect.peer), self._returns.get(effect.peer, FIRST)
                fence = fence and fence._replace(is_back=life >= fence.epoch)
                return Input("coordination.fence_read", (effect.peer, fence), (life,))
            case WriteFence():
                return self._write(effect)
            case RegisterReturn():
                found = self._returns.get(self.core.name, FIRST)
                self._returns[self.core.name] = max(found, effect.epoch)
                return Input("coordination.return_registered", (effect.epoch,), (found,))
            case ReadReturns():
                return Input("coordination.returns_read", (effect.claim, self.records.returns))
            case _:
                pass
        return None

    def _write(self, effect: WriteFence) -> Input:
        present = self._fences.get(effect.fence.peer)
        if (present.epoch if present is not None else FIRST) != effect.expected:
            return Input("coordination.fence_raced", (effect.fence.peer,))
        self._fences[effect.fence.peer] = effect.fence
        if self._returns.get(effect.fence.peer, FIRST) < effect.fence.epoch:
            self._returns.pop(effect.fence.peer, None)
        return Input("coordination.fence_written", (effect.fence,))
