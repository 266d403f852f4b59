"""A fake node for each test, and the command `weave` for it."""

from __future__ import annotations

from pathlib import Path

import pytest

from cli.tests.command import Done, Weave
from cli.tests.why_node import pods
from weave_cli.__main__ import main
from weave_cli.actions import sandboxes
from weave_client.testing.fixtures import node
from weave_client.testing.node import FakeNode

__all__ = ["node", "pods"]


@pytest.fixture(autouse=True)
def no_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Hides the network namespaces of this machine."""
    monkeypatch.setattr(sandboxes, "NAMED", tmp_path / "netns")


@pytest.fixture
def weave(node: FakeNode, capsys: pytest.CaptureFixture[str]) -> Weave:
    def run(*argv: str) -> Done:
        status = main(["--run-dir", str(node.run_dir), *argv])
        captured = capsys.readouterr()
        return Done(status, captured.out, captured.err)

    return run
