"""The calls of one simulated node to Coordination, and the answers for its allocator."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from tests.sim_ipam.coordination import Coordination, Copy
from weave_ipam.core.inputs.coordination import CoordinationInputs
from weave_ipam.core.values.documents import Fence, Registration
from weave_ipam.core.values.effects import (
    ProposeGenesis,
    ReadFence,
    RecordHoldings,
    RegisterReturn,
    WriteFence,
)
from weave_model.peer import PeerName
from weave_model.prefix import Family
from weave_model.ring import FIRST, Epoch, Genesis

Call = ReadFence | WriteFence | RegisterReturn | RecordHoldings | ProposeGenesis
Tell = Callable[[Callable[[CoordinationInputs, float], None]], None]


class Soon(Protocol):
    """Runs the next step after the time that Coordination needs."""

    def __call__(self, call: Callable[..., None], *arguments: object) -> None: ...


class CoordinationClient:
    """`tell` passes news to the allocator, with the current time."""

    def __init__(self, name: PeerName, coordination: Coordination, soon: Soon, tell: Tell) -> None:
        self._name = name
        self._coordination = coordination
        self._soon = soon
        self._tell = tell
        # What the watch has reported last.
        self._seen = Copy({}, {}, {})

    def perform(self, effect: Call) -> None:
        """Performs an effect of the allocator."""
        match effect:
            case ReadFence(victim):
                self._read_fence(victim)
            case WriteFence():
                self._write_fence(effect)
            case RegisterReturn():
                self._register_return(effect)
            case RecordHoldings():
                self._record(effect)
            case ProposeGenesis():
                self._propose(effect)

    def begin_watch(self) -> None:
        """A new process watches Coordination. Its snapshot may come before any other answer."""
        self._seen = Copy({}, {}, {})
        if self._coordination.has_full_watch:
            self._soon(self.see_changes)

    def see_changes(self) -> None:
        """The watch reports changed records, but no deleted ones. It reports nothing while
        Coordination is unreachable."""
        if self._is_away:
            return
        if not self._coordination.has_full_watch:
            self._read_fence(self._name)
            return
        before, self._seen = self._seen, self._coordination.copy()
        fences, returns, geneses, holdings = self._seen
        fence = fences.get(self._name)
        if fence is not None and fence != before.fences.get(self._name):
            self._tell(lambda inputs, now: inputs.own_fence_seen(fence, now))
        if (returns, holdings) != (before.returns, before.holdings) and (returns or fences):
            self._show_returns()
        for family in geneses:
            if geneses[family] != before.geneses.get(family):
                self._show_genesis(family, geneses[family])

    def _show_returns(self) -> None:
        found = self._coordination.registrations()
        self._tell(lambda inputs, now: inputs.peers_registered(found, now))

    def _show_genesis(self, family: Family, genesis: Genesis) -> None:
        self._tell(lambda inputs, now: inputs.genesis_agreed(family, genesis, now))

    @property
    def _is_away(self) -> bool:
        return self._name in self._coordination.cut_off

    def _read_fence(self, victim: PeerName) -> None:
        if not self._has_failed(victim):
            fence = self._coordination.fence(victim)
            registered = self._coordination.returns.get(victim, FIRST)
            self._tell(lambda inputs, now: inputs.fence_read(victim, fence, now, registered))

    def _write_fence(self, effect: WriteFence) -> None:
        if not self._has_failed(effect.fence.peer):
            is_written = self._coordination.swap(effect.fence, effect.expected)
            self._soon(self._fence_written, effect.fence, is_written)

    def _fence_written(self, fence: Fence, is_written: bool) -> None:
        if is_written:
            self._tell(lambda inputs, now: inputs.fence_written(fence, now))
        else:
            self._tell(lambda inputs, now: inputs.fence_raced(fence.peer, now))

    def _register_return(self, effect: RegisterReturn) -> None:
        if not self._has_failed(self._name):
            epoch, returns = effect.epoch, self._coordination.returns
            before = dict(returns)
            returns[self._name] = max(epoch, returns.get(self._name, epoch))
            for other in effect.others:
                returns.setdefault(other.peer, other.epoch)
            self._soon(self._registered, epoch, before.get(self._name, FIRST))
            if returns != before:
                self._coordination.changed()
            if self._coordination.shows_returns and not self._coordination.has_full_watch:
                self._show_returns()

    def _registered(self, epoch: Epoch, found: Epoch) -> None:
        self._tell(lambda inputs, now: inputs.return_registered(epoch, now, found))

    def _record(self, effect: RecordHoldings) -> None:
        if not self._is_away:
            self._coordination.record(effect.registration)
        self._soon(self._read_after_record, effect, not self._is_away)

    def _read_after_record(self, effect: RecordHoldings, is_written: bool) -> None:
        if self._is_away or not is_written:
            self._tell(lambda inputs, now: inputs.holdings_failed(now))
            return
        fences = [fence for fence in map(self._coordination.fence, effect.donors) if fence]
        self._soon(self._recorded, self._coordination.registrations(), fences)

    def _recorded(self, found: list[Registration], fences: list[Fence]) -> None:
        self._tell(lambda inputs, now: inputs.holdings_recorded(found, fences, now))

    def _has_failed(self, victim: PeerName) -> bool:
        """Tells the allocator if Coordination is unreachable."""
        if self._is_away:
            self._tell(lambda inputs, now: inputs.fence_failed(victim, "cut off", now))
        return self._is_away

    def _propose(self, effect: ProposeGenesis) -> None:
        if self._is_away:
            return
        agreed = self._coordination.geneses.get(effect.family, effect.genesis)
        if agreed is not None:
            if effect.family not in self._coordination.geneses:
                self._coordination.geneses[effect.family] = agreed
                self._coordination.changed()
            self._show_genesis(effect.family, agreed)
