"""What a fault is."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from tests.lab.faults.scene import Scene

Cause = Callable[[Scene], None]


@dataclass(frozen=True, slots=True)
class Fault:
    """`cause` breaks the connection of a scene. `blame` is a part of the conclusion of `weave why`.

    `node`: the node of the target, or OUTSIDE. `asked`: the node that is asked.
    """

    name: str
    cause: Cause
    blame: str
    node: str = "n1"
    asked: str = "n1"
    # The names of the paths on which it can occur. Empty: all.
    only: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Variation:
    """Something unusual that does not break the connection. `shown`: words in the answer."""

    name: str
    cause: Cause
    node: str = "n1"
    asked: str = "n1"
    shown: str = ""
    # How many lines may point out something that does not stop this connection.
    notes: int = 0
    # The steps that only a proxy knows about.
    doubts: int = 0
    only: tuple[str, ...] = ()
