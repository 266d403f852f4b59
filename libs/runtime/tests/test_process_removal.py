"""A process of an uninstalled service deletes its state."""

from __future__ import annotations

from pathlib import Path

from libs.runtime.tests.toy_service import WAITING, start, told
from weave_runtime.lifecycle import removal


async def test_uninstalled_service_deletes_its_state_when_it_ends(
    tmp_path: Path,
) -> None:
    state, run_dir = tmp_path / "state", tmp_path / "run"
    (state / "spool").mkdir(parents=True)
    (state / "spool" / "1").touch()
    (state / "state.db").touch()
    run_dir.mkdir()
    places = ["--state-dir", str(state), "--run-dir", str(run_dir)]

    upgraded = await start(WAITING, *places)
    await told(upgraded)
    upgraded.terminate()
    await upgraded.wait()
    kept = sorted(path.name for path in state.iterdir())
    last = await start(WAITING, *places)
    await told(last)
    removal.mark(run_dir)
    last.terminate()

    assert await last.wait() == 0
    assert kept == ["spool", "state.db"]
    assert list(state.iterdir()) == []


async def test_uninstalled_service_deletes_its_state_after_an_error(tmp_path: Path) -> None:
    state, run_dir = tmp_path / "state", tmp_path / "run"
    for folder in (state, run_dir):
        folder.mkdir()
    (state / "state.db").touch()
    removal.mark(run_dir)
    failing = """
        async def main(options, supervisor):
            raise Conflict("no")
    """

    process = await start(failing, "--state-dir", str(state), "--run-dir", str(run_dir))

    assert await process.wait() == 1
    assert list(state.iterdir()) == []
