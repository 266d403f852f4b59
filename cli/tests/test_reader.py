"""Commands that follow something end when the reader of their output ends."""

from __future__ import annotations

import subprocess
import sys
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from cli.tests.command import Weave
from weave_cli.console import reader
from weave_client.testing.node import FakeNode


@pytest.mark.parametrize(
    ("words", "rpc"), [(["flows"], "WatchFlows"), (["policy", "drops"], "WatchDrops")]
)
def test_follow_ends_with_its_reader(node: FakeNode, words: list[str], rpc: str) -> None:
    """Although nothing happens that it could print."""
    [message], over = node.answers["npc", rpc], threading.Event()

    def quiet() -> Iterator[Any]:
        yield message
        over.wait()

    node.answers["npc", rpc] = quiet()
    command = [sys.executable, "-m", "weave_cli", "--run-dir", str(node.run_dir), *words, "-f"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        process.stdout.close()

        try:
            assert process.wait(timeout=30) == 0
        finally:
            process.kill()
            over.set()


@pytest.mark.slow
def test_watch_names_a_service_that_stops(
    node: FakeNode, weave: Weave, monkeypatch: pytest.MonkeyPatch
) -> None:
    ends = iter([False, True])

    def wait(_: float) -> bool:
        has_ended = next(ends)
        if not has_ended:
            node.down("gossip")
        return has_ended

    monkeypatch.setattr(reader, "ends_within", wait)

    done = weave("status", "targets", "--watch")

    socket = node.run_dir / "gossip" / "api.sock"
    assert done.out.splitlines()[-1] == f"gossip: {socket}: no process listens there"


def test_watch_prints_after_each_change_until_its_reader_ends(
    node: FakeNode, weave: Weave, monkeypatch: pytest.MonkeyPatch
) -> None:
    targets = node.answers["gossip", "GetStatus"].targets
    del targets[1:]
    ends = iter([False, False, True])

    def wait(_: float) -> bool:
        if len(node.requests) == 2:
            targets.append("10.99.0.77")
        return next(ends)

    monkeypatch.setattr(reader, "ends_within", wait)

    done = weave("status", "targets", "--watch")

    assert (done.status, done.out) == (0, f"{targets[0]}\n" * 2 + "10.99.0.77\n")
