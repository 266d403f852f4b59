"""`make bench-web`: the time to the first picture of `weave web`, and its memory after an hour.

The clusters are simulated.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import statistics
import subprocess
import sys
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.figures import Row, command_line, exit_status, markdown
from cli.tests.browser import Browser, started

SIZES = (3, 300)
TIMED_SIZES = (3, 50, 500)
ROUNDS = 15
# What a browser asks for.
_QUESTIONS = ("", "now/0", "at/0", "flows/0/9999999999", "find/shop", "policies/80/0/0")
# The milliseconds from the address to the frame that has the nodes and the map of workloads.
_WATCH = """window.painted = new Promise((done) => new MutationObserver((_, watch) => {
    if (!document.querySelector('.node') || !document.querySelector('.talks .box')) return;
    watch.disconnect();
    requestAnimationFrame(() => setTimeout(() => done(performance.now())));
}).observe(document, { childList: true, subtree: true }))"""


def main() -> int:
    """Prints a table."""
    parser = command_line("bench.web", __doc__)
    parser.add_argument("--against", default="", metavar="FOLDER", help="cli/src of another tree")
    options = parser.parse_args()
    rows = [*asyncio.run(_times(options.against)), *map(_memory, SIZES)]
    print(markdown(rows, check=options.check))
    return exit_status(rows, check=options.check)


@contextlib.contextmanager
def _served(nodes: int, *words: str, sources: str = "") -> Iterator[tuple[str, int]]:
    """The address of the page, and its process."""
    command = [sys.executable, "-m", "weave_cli.web.testing", "--port=0", f"--nodes={nodes}"]
    with subprocess.Popen(
        [*command, *words],
        env=os.environ | ({"PYTHONPATH": sources} if sources else {}),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as page:
        assert page.stdout
        try:
            yield page.stdout.readline().split()[-1], page.pid
        finally:
            page.kill()


async def _times(against: str) -> list[Row]:
    rows = []
    async with started() as browser:
        for nodes in TIMED_SIZES:
            with contextlib.ExitStack() as stack:
                trees = dict.fromkeys(("", against))
                pages = [stack.enter_context(_served(nodes, sources=each))[0] for each in trees]
                turns = [[await _first_picture(browser, e) for e in pages] for _ in range(ROUNDS)]
            rows.append(_timed(nodes, turns))
    return rows


def _timed(nodes: int, turns: Sequence[Sequence[float]]) -> Row:
    ours, *other = map(statistics.median, zip(*turns, strict=True))
    measure = f"first picture with {nodes} nodes"
    if not other:
        return Row(measure, f"{ours:.0f} ms", "", ours, unit=" ms")
    low, ratio, high = statistics.quantiles(mine / theirs for mine, theirs in turns)
    return Row(measure, f"{ours:.0f} ms", f"{other[0]:.0f} ms", ratio, spread=(low, high))


async def _first_picture(browser: Browser, address: str) -> float:
    await browser.open("about:blank")
    await browser.resize(1366, 768)
    await browser.call("Page.addScriptToEvaluateOnNewDocument", source=_WATCH)
    await browser.call("Page.navigate", url=address)
    try:
        return float(await browser.evaluate("painted"))
    finally:
        await browser.close()


def _memory(nodes: int) -> Row:
    with _served(nodes, "--hour") as (address, pid):
        for question in _QUESTIONS:
            urllib.request.urlopen(address + question, timeout=60).read()
        size = _resident_mb(pid)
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
