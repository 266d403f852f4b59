"""`make bench-policy`: measures network policies, and prints one Markdown table.

Exit status 1: --check found a regression; 2: a measurement failed.
"""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from bench.figures import Row, command_line, exit_status, markdown
from bench.plugin import BenchError
from bench.policy import cut, events, followed, large, leaks, memory, packets, repair, whole_node
from weave_lab import LabError

ROUNDS = 5
ELSEWHERE = "`make e2e` measures how soon a change takes effect with a real API server."


def tell(line: str) -> None:
    """Progress goes to stderr, the table to stdout."""
    sys.stderr.write(f"{line}\n")
    sys.stderr.flush()


def measures_with(changes: int) -> dict[str, Callable[[Path], list[Row]]]:
    """All measures by name. Each gets an empty folder."""
    return {
        "events": events.rows,
        "large": large.rows,
        "memory": memory.rows,
        "packets": partial(packets.rows, rounds=ROUNDS, tell=tell),
        "cut": cut.rows,
        "repair": repair.rows,
        "leaks": partial(leaks.rows, tell=tell, changes=changes),
        "flows": followed.rows,
        "node": partial(whole_node.rows, tell=tell),
    }


def main() -> int:
    """Measures all, or what is named."""
    parser = command_line("bench.policy", __doc__)
    names = ", ".join(measures_with(0))
    parser.add_argument("measures", nargs="*", help=f"any of {names}; none: all of them")
    parser.add_argument("--changes", type=int, default=leaks.CHANGES, help="of `leaks`")
    given = parser.parse_args()
    measures = measures_with(given.changes)
    if unknown := set(given.measures) - measures.keys():
        parser.error(f"no such measure: {', '.join(sorted(unknown))}")
    rows: list[Row] = []
    try:
        for name in given.measures or measures:
            tell(name)
            started = time.monotonic()
            with tempfile.TemporaryDirectory(prefix="weave-bench.") as folder:
                rows += measures[name](Path(folder))
            tell(f"  took {time.monotonic() - started:.0f} s")
    except (BenchError, LabError) as error:
        tell(f"bench: {error}")
        return 2
    sys.stdout.write(f"{markdown(rows, check=given.check)}\n\n{ELSEWHERE}\n")
    return exit_status(rows, check=given.check)


if __name__ == "__main__":
    sys.exit(main())
