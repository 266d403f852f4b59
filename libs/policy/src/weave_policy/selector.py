"""Label selectors of Kubernetes (apimachinery, type LabelSelector)."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from weave_policy.facts import Labels
from weave_policy.sharing import shared


class Operator(enum.StrEnum):
    """How a requirement compares a label."""

    IN = "In"
    NOT_IN = "NotIn"
    EXISTS = "Exists"
    DOES_NOT_EXIST = "DoesNotExist"


_TAKES_VALUES = {Operator.IN, Operator.NOT_IN}
_POSITIVE = Operator.IN, Operator.EXISTS


@dataclass(frozen=True, slots=True)
class Requirement:
    """One condition on one label."""

    key: str
    operator: Operator
    values: frozenset[str] = frozenset()

    def matches(self, labels: Labels) -> bool:
        """Whether the labels meet it. `NotIn` is met by a missing label, as in Kubernetes."""
        value = labels.get(self.key)
        has_it = value in self.values if self.values else value is not None
        return has_it is (self.operator in _POSITIVE)

    def __str__(self) -> str:
        values = ",".join(sorted(self.values))
        match self.operator:
            case Operator.IN:
                return (
                    f"{self.key}={values}" if len(self.values) == 1 else f"{self.key} in ({values})"
                )
            case Operator.NOT_IN:
                return f"{self.key} not in ({values})"
            case Operator.EXISTS:
                return f"label {self.key}"
            case Operator.DOES_NOT_EXIST:
                return f"no label {self.key}"


@dataclass(frozen=True, slots=True)
class Selector:
    """All requirements together; without any it matches everything."""

    requirements: frozenset[Requirement] = frozenset()

    def matches(self, labels: Labels) -> bool:
        """Whether the labels meet all requirements."""
        for each in self.requirements:  # noqa: SIM110 - `all` takes twice as long
            if not each.matches(labels):
                return False
        return True

    def definition(self) -> str:
        """Returns a text that only equal selectors have."""
        parts = (f"{e.key!r} {e.operator} {sorted(e.values)}" for e in self.requirements)
        return ";".join(sorted(parts))

    def widened(self) -> Selector:
        """Returns the selector without `NotIn` and `DoesNotExist`."""
        positive = frozenset(each for each in self.requirements if each.operator in _POSITIVE)
        return self if len(positive) == len(self.requirements) else Selector(positive)

    def unmet(self, labels: Labels) -> list[Requirement]:
        """The requirements that the labels do not meet, in a fixed order."""
        unmet = (each for each in self.requirements if not each.matches(labels))
        return sorted(unmet, key=lambda each: (each.key, each.operator, sorted(each.values)))

    def __str__(self) -> str:
        return ", ".join(sorted(map(str, self.requirements))) or "everything"


EVERYTHING = Selector()


def parse_selector(raw: Mapping[str, Any]) -> Selector:
    """Reads a LabelSelector object. Raises ValueError that names what is wrong."""
    requirements = {
        Requirement(key, Operator.IN, frozenset([value]))
        for key, value in (raw.get("matchLabels") or {}).items()
    }
    for each in raw.get("matchExpressions") or ():
        requirements.add(_parse_expression(each))
    if unknown := raw.keys() - {"matchLabels", "matchExpressions"}:
        raise ValueError(f"unknown field {min(unknown)!r} in a label selector")
    return shared(Selector(frozenset(map(shared, requirements))))


def _parse_expression(raw: Mapping[str, Any]) -> Requirement:
    key, name = raw.get("key"), raw.get("operator")
    if not key:
        raise ValueError("a label selector has an expression without a key")
    if name not in set(Operator):
        raise ValueError(f"unknown operator {name!r} for label {key!r}")
    operator = Operator(name)
    values = frozenset(raw.get("values") or ())
    if bool(values) is not (operator in _TAKES_VALUES):
        raise ValueError(f"operator {operator} for label {key!r} with values {sorted(values)}")
    return Requirement(key, operator, values)
