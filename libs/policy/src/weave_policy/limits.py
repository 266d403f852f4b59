"""The limits for the size of policies. They keep one namespace from stalling a node.

They count what the API server sends, so all nodes refuse the same policies.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple, Self

from weave_policy.policy import Age, PolicyRef

# Of the spec as JSON. One policy can have 50,000 ipBlocks or 15,000 selectors.
POLICY_BYTES = 2 << 20
# A rule can be as short as `{}`.
POLICY_RULES = 10_000
NAMESPACE_BYTES, NAMESPACE_POLICIES = 8 << 20, 20_000
_ORDINARY_SHARE = 0.01

TOO_LARGE = f"its spec has more than {POLICY_BYTES >> 20} MiB"
TOO_MANY_RULES = f"it has more than {POLICY_RULES:,} rules"
NAMESPACE_IS_FULL = (
    f"its namespace has more than {NAMESPACE_BYTES >> 20} MiB of policies, "
    f"or more than {NAMESPACE_POLICIES:,}"
)


class Weight(NamedTuple):
    """Policies get room in the order of these fields."""

    bulk: float
    age: Age
    ref: PolicyRef
    size: int

    @classmethod
    def of(cls, ref: PolicyRef, size: int, age: Age) -> Self:
        """`size` counts the bytes of the spec."""
        return cls(bulk(size / NAMESPACE_BYTES), age, ref, size)


def bulk(share: float) -> float:
    """Ranks a policy by its share of a limit: ordinary ones come first, and then the others by
    size. So neither one large policy nor a flood of small ones displaces an older ordinary one."""
    return share if share > _ORDINARY_SHARE else 0


@dataclass(slots=True)
class _Namespace:
    """The first `count` policies have room, and `size` is their sum."""

    weights: list[Weight] = field(default_factory=list)
    count: int = 0
    size: int = 0


class Quotas:
    """Decides which policies are within the limits. The order of events does not matter."""

    def __init__(self) -> None:
        self._weights: dict[PolicyRef, Weight] = {}
        self._namespaces: defaultdict[str, _Namespace] = defaultdict(_Namespace)

    def put(self, weight: Weight) -> list[PolicyRef]:
        """Adds or replaces a policy. Returns those whose `refusal` may have changed."""
        self._take_out(weight.ref)
        self._weights[weight.ref] = weight
        if _shares_room(weight):
            namespace = self._namespaces[weight.ref.namespace]
            at = bisect_left(namespace.weights, weight)
            namespace.weights.insert(at, weight)
            if at < namespace.count:
                namespace.count += 1
                namespace.size += weight.size
        return [weight.ref, *self._balance(weight.ref.namespace)]

    def remove(self, ref: PolicyRef) -> list[PolicyRef]:
        """Removes a policy. Returns those that get room."""
        self._take_out(ref)
        return self._balance(ref.namespace)

    def refusal(self, ref: PolicyRef) -> str:
        """Says which limit a policy exceeds. Empty: none."""
        weight = self._weights[ref]
        if not _shares_room(weight):
            return TOO_LARGE if weight.size > POLICY_BYTES else ""
        namespace = self._namespaces[ref.namespace]
        return "" if bisect_left(namespace.weights, weight) < namespace.count else NAMESPACE_IS_FULL

    def _take_out(self, ref: PolicyRef) -> None:
        if (weight := self._weights.pop(ref, None)) and _shares_room(weight):
            namespace = self._namespaces[ref.namespace]
            at = bisect_left(namespace.weights, weight)
            del namespace.weights[at]
            if at < namespace.count:
                namespace.count -= 1
                namespace.size -= weight.size

    def _balance(self, name: str) -> list[PolicyRef]:
        namespace = self._namespaces[name]
        weights, before = namespace.weights, namespace.count
        while namespace.count < min(len(weights), NAMESPACE_POLICIES) and (
            namespace.size + weights[namespace.count].size <= NAMESPACE_BYTES
        ):
            namespace.size += weights[namespace.count].size
            namespace.count += 1
        while namespace.count > NAMESPACE_POLICIES or namespace.size > NAMESPACE_BYTES:
            namespace.count -= 1
            namespace.size -= weights[namespace.count].size
        if not weights:
            del self._namespaces[name]
        first, last = sorted((before, namespace.count))
        return [each.ref for each in weights[first:last]]


def _shares_room(weight: Weight) -> bool:
    """Administrators write the policies without a namespace, and may write any number."""
    return bool(weight.ref.namespace) and weight.size <= POLICY_BYTES
