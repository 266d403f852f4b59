"""The chains in use, with the sets and counters that they name.

Chains are shared: each is there as long as another chain or a pod leads to it.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from weave_npc.core.enforcement.compiler import Chains
from weave_npc.core.enforcement.members import MemberSets
from weave_npc.core.enforcement.rules import Chain, sets_of


@dataclass(slots=True)
class Turnover:
    """Parts that are used now, and parts that are not used any more."""

    chains: Chains = field(default_factory=dict)
    counters: set[str] = field(default_factory=set)


class SharedChains:
    """Counts the uses of chains, sets and counters."""

    def __init__(self, sets: MemberSets) -> None:
        self._sets = sets
        self.chains: dict[str, Chain] = {}
        self.rules = 0
        self.counters: Counter[str] = Counter()
        self._uses: Counter[str] = Counter()

    def use(self, first: str, chains: Chains, came: Turnover) -> None:
        """Uses a chain and all that it leads to. `chains` has those that may be new."""
        self._uses[first] += 1
        if self._uses[first] > 1:
            return
        chain = self.chains[first] = came.chains[first] = chains[first]
        self.rules += len(chain)
        for named in sets_of(chain):
            self._sets.use(named)
        for rule in chain:
            if rule.counter:
                self.counters[rule.counter] += 1
                if self.counters[rule.counter] == 1:
                    came.counters.add(rule.counter)
            if rule.verdict.chain in chains:
                self.use(rule.verdict.chain, chains, came)

    def release(self, first: str, went: Turnover) -> None:
        """Ends one use of a chain."""
        self._uses[first] -= 1
        if self._uses[first]:
            return
        del self._uses[first]
        chain = went.chains[first] = self.chains.pop(first)
        self.rules -= len(chain)
        for named in sets_of(chain):
            self._sets.release(named)
        for rule in chain:
            if rule.counter:
                self.counters[rule.counter] -= 1
                if not self.counters[rule.counter]:
                    del self.counters[rule.counter]
                    went.counters.add(rule.counter)
            if rule.verdict.chain in self._uses:
                self.release(rule.verdict.chain, went)
