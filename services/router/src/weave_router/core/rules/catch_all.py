"""Finds the catch-all refusal of a foreign forward chain, and the places for our rules.

A catch-all refuses all packets that no rule has named. It is the policy `drop`, or a refusal
without a condition, also behind jumps without a condition. Packets of pods skip it and nothing
else. So in a chain that was jumped to, our rule returns, and the rules after the jump still apply.

The chain at the hook always gets a rule. By that rule a router recognises the chain after its
start, also the router of a former release.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field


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
    LOG = enum.auto()
    # Counts packets, or accepts some.
    HARMLESS = enum.auto()
    # All other rules. They may forbid something by name.
    NAMED = enum.auto()


_PASSIVE = (Effect.LOG, Effect.HARMLESS)
_LAST = (Effect.ACCEPT, Effect.REFUSE, Effect.RETURN, Effect.GOTO)
# The kernel's limit (NFT_JUMP_STACK_SIZE). Chains that change during the read may form a loop.
_MAX_DEPTH = 16


@dataclass(frozen=True, slots=True)
class ForeignRule:
    """`target`: the chain for all packets, or for those with certain addresses or ports."""

    handle: int
    effect: Effect
    target: str = ""


@dataclass(frozen=True, slots=True)
class Spot:
    """The place of one of our rules, which accepts or returns. `before`: a handle; 0: the end."""

    chain: str
    before: int
    accepts: bool


def spots(
    chain: str, rules_of: Callable[[str], Sequence[ForeignRule]], *, drops: bool
) -> set[Spot]:
    """The places for a chain at the hook. Empty: it has no catch-all. `drops`: by its policy."""
    _, found = _Walk(rules_of, drops).through(chain, depth=0, is_last=True)
    if found and all(spot.chain != chain for spot in found):
        found.add(Spot(chain, 0, accepts=True))
    return found


@dataclass(slots=True)
class _Walk:
    """Follows a packet that no rule names."""

    rules_of: Callable[[str], Sequence[ForeignRule]]
    drops: bool
    # Named rules jump to these chains. A rule of ours in them would override the named rules.
    named_targets: set[str] = field(default_factory=set)

    def through(self, chain: str, *, depth: int, is_last: bool) -> tuple[Effect, set[Spot]]:
        """The effect of a jump to the chain, and the places in it and behind it. `is_last`: the
        policy decides after this chain."""
        if depth > _MAX_DEPTH:
            return Effect.NAMED, set()
        met, end, found = self._rules_met(chain, depth, is_last)
        start, refuses = _tail(met, refuses=end.effect is Effect.REFUSE)
        is_passive = end.effect is not Effect.GOTO and all(
            r.effect in _PASSIVE for r in met[:start]
        )
        if refuses and depth and (is_passive or chain in self.named_targets):
            return Effect.REFUSE, set()
        if refuses or (is_last and self.drops and end.effect is Effect.RETURN):
            found.add(Spot(chain, [*met, end][start].handle, accepts=is_last))
        if found or not is_passive:
            return Effect.NAMED, found
        return (Effect.LOG if start < len(met) else Effect.HARMLESS), found

    def _rules_met(
        self, chain: str, depth: int, is_last: bool
    ) -> tuple[list[ForeignRule], ForeignRule, set[Spot]]:
        """The rules that the packet passes, the final one, and places behind jumps."""
        met: list[ForeignRule] = []
        found: set[Spot] = set()
        for rule in self.rules_of(chain):
            effect = rule.effect
            if effect in (Effect.JUMP, Effect.GOTO):
                stays = effect is Effect.GOTO
                inner, behind = self.through(
                    rule.target, depth=depth + 1, is_last=is_last and stays
                )
                found |= behind
                effect = inner if inner is Effect.REFUSE or not stays else effect
            elif rule.target:
                self.named_targets.add(rule.target)
            if effect in _LAST:
                return met, ForeignRule(rule.handle, effect), found
            met.append(ForeignRule(rule.handle, effect))
        return met, ForeignRule(0, Effect.RETURN), found


def _tail(rules: Sequence[ForeignRule], *, refuses: bool) -> tuple[int, bool]:
    """Where the final rules begin that log and refuse the rest, and whether the rest is refused."""
    start = len(rules)
    for index in reversed(range(len(rules))):
        effect = rules[index].effect
        if effect is Effect.REFUSE_MOST or (effect is Effect.REJECT_PROTOCOL and refuses):
            start, refuses = index, True
        elif effect is Effect.LOG:
            start = index
        elif effect is not Effect.HARMLESS:
            break
    return start, refuses
