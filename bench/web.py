"""`make bench-web`: memory of `weave web` with the record of an hour, for simulated clusters."""

from __future__ import annotations

import subprocess
import sys
import urllib.request
from pathlib import Path

from bench.figures import Row, command_line, exit_status, markdown

SIZES = (3, 300)
# What a browser asks for.
_QUESTIONS = ("", "now/0", "at/0", "flows/0/9999999999", "find/shop", "policies/80")


def main() -> int:
    """Prints a table."""
    parser = command_line("bench.web", __doc__)
    options = parser.parse_args()
    rows = [_row(nodes) for nodes in SIZES]
    print(markdown(rows, check=options.check))
    return exit_status(rows, check=options.check)


def _row(nodes: int) -> Row:
    command = [sys.executable, "-m", "weave_cli.web.testing", "--port=0", f"--nodes={nodes}"]
    with subprocess.Popen(
        [*command, "--hour"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as page:
        assert page.stdout
        try:
            address = page.stdout.readline().removeprefix("The page: ").strip()
            for question in _QUESTIONS:
                urllib.request.urlopen(address + question, timeout=60).read()
            size = _resident_mb(page.pid)
        finally:
            page.kill()
    measure = f"memory of the page with {nodes} nodes"
    return Row(measure, f"{size:.1f} MB", "", size, unit=" MB")


def _resident_mb(pid: int) -> float:
    """All memory of a process, also what it shares with others."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) / 1024
    raise ProcessLookupError(pid)


if __name__ == "__main__":
    sys.exit(main())
