"""What cni-shim has found in the CNI folder of a node, for the preflight of gossip.

Only root may read some conflists, so gossip cannot look itself.
"""

from __future__ import annotations

import enum
import json
from dataclasses import asdict, dataclass
from pathlib import Path

from weave_runtime.filesystem.files import replace_file

# Below the run directory. Each new agent removes it first (images/make-folders).
NAME = "conflists-1.json"


class Rank(enum.StrEnum):
    """What happens to the conflist of another network if we write ours."""

    # Runtimes go on using it.
    BEFORE_OURS = "before"
    # Ours takes its place.
    AFTER_OURS = "after"
    # Ours may take its place: it calls our plugin, it came with a container runtime, or the
    # operator has set `exclusive`.
    YIELDS = "yields"


@dataclass(frozen=True, slots=True)
class Conflist:
    """`network` and its first `plugin` are empty if the file cannot be read."""

    file: str
    network: str
    plugin: str
    rank: Rank


@dataclass(frozen=True, slots=True)
class Conflists:
    """`others` are in the order of a runtime."""

    has_ours: bool = False
    others: tuple[Conflist, ...] = ()


def write(run_dir: Path, found: Conflists) -> None:
    """Replaces the file if its content differs. Raises OSError."""
    if found != read(run_dir):
        replace_file(run_dir / NAME, json.dumps(asdict(found)).encode(), 0o644)


def read(run_dir: Path) -> Conflists | None:
    """None without a readable file."""
    try:
        content = json.loads((run_dir / NAME).read_bytes())
        others = (Conflist(**each | {"rank": Rank(each["rank"])}) for each in content["others"])
        return Conflists(content["has_ours"], tuple(others))
    except OSError, ValueError, KeyError, TypeError:
        return None
