"""Finds the catch-all refusal of a foreign forward chain, and the places for our rules.

A catch-all refuses all packets that no rule has named. It is the policy `drop`, or a refusal
without a condition, also behind jumps without a condition. Packets of pods skip it and nothing
else. So in a chain that was jumped to, our rule returns, and the rules after the jump still apply.

A chain is shared if other rules lead to it, too. Its refusal must hold for their packets. So a
further bit of the mark is set only during the jump for all packets, and our rule asks for that bit.

The chain at the hook always gets a rule. By that rule a router recognises the chain after its
start, also the router of a former release.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise

from weave_router.core.rules.ruleset import LEVEL_MARKS


class Effect(enum.Enum):
    """What a foreign rule does."""

    # To all packets.
    ACCEPT = enum.auto()
    REFUSE = enum.auto()
    RETURN = enum.auto()
    JUMP = enum.auto()
    GOTO = enum.auto()
    # Refuses new connections, a family, or any packet up to a rate. At the end it is a catch-all.
    REFUSE_MOST = enum.auto()
    # Rejects all TCP or all UDP. Directly before a catch-all it only chooses the kind of answer.
    REJECT_PROTOCOL = enum.auto()
    # Logs or counts.
    LOG = enum.auto()
    # Accepts some packets.
    HARMLESS = enum.auto()
    # All other rules. They may forbid something by name.
    NAMED = enum.auto()


_PASSIVE = (Effect.LOG, Effect.HARMLESS)
_LAST = (Effect.ACCEPT, Effect.REFUSE, Effect.RETURN, Effect.GOTO)
# The kernel's limit (NFT_JUMP_STACK_SIZE). Chains that change during the read may form a loop.
_MAX_DEPTH = 16


@dataclass(frozen=True, slots=True)
class ForeignRule:
    """`target`: the chain for all packets, or the zone for those of certain devices."""

    handle: int
    effect: Effect
    target: str = ""


class Action(enum.IntEnum):
    """What a rule of ours does. Rules at the same place have this order."""

    # Clears the bits of all higher levels.
    LEAVE = enum.auto()
    # Sets the bit of the next level.
    ENTER = enum.auto()
    RETURN = enum.auto()
    ACCEPT = enum.auto()


@dataclass(frozen=True, slots=True, order=True)
class Spot:
    """One of our rules, for packets with the bit of `level`. `before`: a handle; 0: the end."""

    chain: str
    before: int
    action: Action
    level: int = 0


def spots(
    chain: str,
    rules_of: Callable[[str], Sequence[ForeignRule]],
    references: Callable[[str], int],
    *,
    drops: bool,
) -> set[Spot]:
    """The places for a chain at the hook. Empty: it has no catch-all. `drops`: by its policy.
    `references` counts all that leads to a chain."""
    _, found = _Walk(rules_of, references, drops).through(chain, 0, 0, is_last=True)
    if found and all(spot.chain != chain for spot in found):
        found.add(Spot(chain, 0, Action.ACCEPT))
    if any(spot.level for spot in found):
        # Another table may have accepted the packet inside a shared chain.
        found.add(Spot(chain, rules_of(chain)[0].handle, Action.LEAVE))
    return found


@dataclass(slots=True)
class _Walk:
    """Follows a packet that no rule names."""

    rules_of: Callable[[str], Sequence[ForeignRule]]
    references: Callable[[str], int]
    drops: bool

    def through(
        self, chain: str, depth: int, level: int, *, is_last: bool
    ) -> tuple[Effect, set[Spot]]:
        """The effect of a jump to the chain, and the places in it and behind it. `is_last`: the
        policy decides after this chain."""
        if depth > _MAX_DEPTH:
            return Effect.NAMED, set()
        met, end, found = self._rules_met(chain, depth, level, is_last)
        start, refuses = _tail(met, refuses=end.effect is Effect.REFUSE)
        is_passive = end.effect is not Effect.GOTO and all(
            r.effect in _PASSIVE for r in met[:start]
        )
        if refuses and depth and is_passive:
            return Effect.REFUSE, set()
        if refuses or (is_last and self.drops and end.effect is Effect.RETURN):
            if level >= len(LEVEL_MARKS):
                return Effect.NAMED, set()
            action = Action.ACCEPT if is_last else Action.RETURN
            found.add(Spot(chain, [*met, end][start].handle, action, level))
        if found or not is_passive:
            return Effect.NAMED, found
        return (Effect.LOG if start < len(met) else Effect.HARMLESS), found

    def _rules_met(
        self, chain: str, depth: int, level: int, is_last: bool
    ) -> tuple[list[ForeignRule], ForeignRule, set[Spot]]:
        """The rules that the packet passes, the final one, and the places for its jumps."""
        met: list[ForeignRule] = []
        found: set[Spot] = set()
        end = ForeignRule(0, Effect.RETURN)
        for rule, following in pairwise([*self.rules_of(chain), end]):
            effect = rule.effect
            if effect in (Effect.JUMP, Effect.GOTO):
                stays = effect is Effect.GOTO
                is_shared = self._is_shared(chain, rule)
                inner, behind = self.through(
                    rule.target, depth + 1, level + is_shared, is_last=is_last and stays
                )
                found |= behind
                if behind and is_shared:
                    found.add(Spot(chain, rule.handle, Action.ENTER, level))
                if any(spot.level > level for spot in behind):
                    found.add(Spot(chain, following.handle, Action.LEAVE, level))
                effect = inner if inner is Effect.REFUSE or not stays else effect
            if effect in _LAST:
                return met, ForeignRule(rule.handle, effect), found
            met.append(ForeignRule(rule.handle, effect))
        return met, end, found

    def _is_shared(self, chain: str, jump: ForeignRule) -> bool:
        # The default zone may also be the zone of some devices.
        alike = self.rules_of(chain) if jump.effect is Effect.GOTO else [jump]
        return self.references(jump.target) > sum(rule.target == jump.target for rule in alike)


def _tail(rules: Sequence[ForeignRule], *, refuses: bool) -> tuple[int, bool]:
    """Where the final rules begin that log and refuse the rest, and whether the rest is refused."""
    start, refusal_is_next = len(rules), refuses
    for index in reversed(range(len(rules))):
        effect = rules[index].effect
        if effect is Effect.REFUSE_MOST or (effect is Effect.REJECT_PROTOCOL and refusal_is_next):
            start, refuses, refusal_is_next = index, True, True
        elif effect is Effect.LOG:
            start = index
        elif effect is Effect.HARMLESS:
            refusal_is_next = False
        else:
            break
    return start, refuses
