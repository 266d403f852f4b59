"""The state of a real core as a text. The exploration takes cores with the same text as equal.

The text has all fields of all parts, also those that a later version adds. It leaves out the values
of times, the random numbers, and the fields in `LEFT_OUT`. So of two states that differ only in
these, the exploration continues only the first one.
"""

from __future__ import annotations

import enum
import random
from typing import Any

from weave_ipam.core.allocator import Allocator
from weave_ipam.core.records import State

LEFT_OUT = {
    # The view is a function of the documents and the ended lives. The report only describes it.
    "Ring": {"view", "report", "_documents", "_basis", "_seen"},
    # Stored results, and the counters that show whether these still hold.
    "Replicas": {"changes", "_geneses"},
    "OwnDocument": {"_settled"},
    "Space": {"changes"},
    "Candidates": {"_owners", "_seen"},
    # The exploration does not deliver the counts of free addresses.
    "Advice": {"_counted", "_published", "_waits"},
    # This counter grows without end. Only a request for the node's own address reads it.
    "Want": {"rounds"},
}


def key_of(core: Allocator, state: State) -> str:
    """The text for a core and the contents of its store."""
    # The order of the ended lives decides which fence the peer reads next.
    return _text((core, state, list(core._takeovers._lives.ended)), {})


def _fields(part: object) -> dict[str, Any]:
    """The fields of an object, compiled or not."""
    kind = type(part)
    slots = getattr(kind, "__mypyc_attrs__", None) or getattr(kind, "__slots__", None)
    return vars(part) if slots is None else {name: getattr(part, name) for name in slots}


def _text(value: Any, parts: dict[int, str]) -> str:
    """`parts` has the names of the parts that the text already contains."""
    kind = type(value)
    if id(value) in parts:
        return parts[id(value)]
    if value is None or kind in (bool, int, str) or kind.__module__.startswith("weave_model"):
        return repr(value)
    if kind is float or isinstance(value, random.Random):
        return "?"
    if kind is dict:
        return repr(sorted((repr(name), _text(each, parts)) for name, each in value.items()))
    if isinstance(value, set | frozenset):
        return repr(sorted(map(repr, value)))
    if isinstance(value, list | tuple):
        return f"[{','.join([_text(each, parts) for each in value])}]"
    if isinstance(value, enum.Enum):
        return value.name
    if not hasattr(kind, "__dataclass_fields__"):
        # Parts refer to each other. A core has one part of each class, because it has one family.
        parts[id(value)] = kind.__name__
    left_out = LEFT_OUT.get(kind.__name__, ())
    texts = [_text(each, parts) for name, each in _fields(value).items() if name not in left_out]
    return f"{kind.__name__}({','.join(texts)})"
