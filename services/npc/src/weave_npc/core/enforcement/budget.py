"""Limits what the NetworkPolicies of one namespace put into the kernel of this node.

Their size does not tell that: a short selector can match all pods of the cluster.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable
from typing import NamedTuple

from weave_npc.core.cluster.world import World
from weave_npc.core.enforcement.compiler import Compiler, Side
from weave_npc.core.enforcement.members import sizes
from weave_npc.core.enforcement.rules import sets_of
from weave_npc.core.enforcement.selection import Selection
from weave_npc.core.enforcement.sets import NamedSet
from weave_policy.limits import bulk
from weave_policy.policy import Age, Direction, Policy, PolicyRef

# At the start of each pod, Linux 6.1 checks the rules of each pod of the node again.
RULES = 50_000
# Those that cannot be tagged. So many take the kernel 0.3 s.
LISTS = 2_000
# Each takes about 300 bytes. A larger cluster may have as many sets of all its pods.
ELEMENTS, ELEMENTS_PER_POD = 250_000, 50


class Cost(NamedTuple):
    """What something takes in the kernel."""

    rules: int = 0
    lists: int = 0
    elements: int = 0


_WORDS = "rules", "lists of address blocks or port ranges", "addresses and ports"


def limit(world: World) -> Cost:
    """Returns the budget of one namespace."""
    return Cost(RULES, LISTS, ELEMENTS + ELEMENTS_PER_POD * len(world.pods))


def has_many_jumps(compiler: Compiler, pods: Selection) -> bool:
    """Tells whether the profiles of these pods alone could exceed the budget."""
    masks = (mask for bundle, mask in compiler.bundles.selecting(pods) if bundle.summary.first)
    return sum(map(int.bit_count, masks)) * len(Direction) > RULES


def exceeding(
    world: World, compiler: Compiler, pods: Selection, written: Callable[[Policy], Policy]
) -> dict[PolicyRef, str]:
    """Returns the policies that do not fit, each with the reason. See `bulk` for the order.

    `pods` are the local ones of a namespace. `written` undoes the refusal of a policy.
    """
    # Policies share some parts, such as a set, or the jumps to their bundle.
    costs: dict[Hashable, Cost] = {}
    parts: defaultdict[PolicyRef, set[Hashable]] = defaultdict(set)
    sets: set[NamedSet] = set()
    for bundle, mask in compiler.bundles.selecting(pods):
        # The number of different profiles with this bundle.
        counts = {key: n for key, each in pods.families.items() if (n := (mask & each).bit_count())}
        sides = [Side(direction, families) for direction in Direction for families in counts]
        for policy in map(written, bundle.enforced):
            for side in sides:
                if policy.rules(side.direction) and (rules := compiler.rules(policy, side)):
                    own, jumps = (policy.ref, side), (bundle, side)
                    costs[own], costs[jumps] = Cost(len(rules)), Cost(counts[side.families])
                    sets |= (used := set(sets_of(rules)))
                    parts[policy.ref] |= {own, jumps, *used}
    for named, size in sizes(world, sets).items():
        costs[named] = Cost(0, not named.is_tagged, size)
    most = limit(world)
    if not _excess(_sum(costs.values()), most):
        return {}

    def rank(ref: PolicyRef) -> tuple[float, Age, PolicyRef]:
        own = _sum(costs[each] for each in parts[ref])
        share = max(a / b for a, b in zip(own, most, strict=True))
        return bulk(share), world.policies[ref].age, ref

    spent, paid, refused = Cost(), set[Hashable](), {}
    for ref in sorted(parts, key=rank):
        total = _sum([spent, *(costs[each] for each in parts[ref] - paid)])
        if excess := _excess(total, most):
            refused[ref] = f"the policies of its namespace need too many {excess} on a node"
        else:
            spent = total
            paid |= parts[ref]
    return refused


def _sum(costs: Iterable[Cost]) -> Cost:
    return Cost(*map(sum, zip(*costs, strict=True)))


def _excess(cost: Cost, most: Cost) -> str:
    return next((words for words, a, b in zip(_WORDS, cost, most, strict=True) if a > b), "")
