"""The list of a service is bounded, and a process that exits leaves its reason."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from pathlib import Path

import pytest

from libs.runtime.tests.toy_service import end_of, start
from weave_model.problem import Problem, Severity
from weave_runtime.configuration.config import load_or_exit
from weave_runtime.lifecycle.options import CommonOptions
from weave_runtime.problems import problem_file
from weave_runtime.problems.problem_list import MAX_LETTERS, MAX_OF_KIND, failing, write_problems

STOP = Problem("npc", "stop", Severity.ERROR, "cannot write", "Repair it")


@dataclass(frozen=True, kw_only=True)
class Config(CommonOptions):
    pass


@pytest.fixture(autouse=True)
def termination_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "termination-log"
    path.touch()
    monkeypatch.setattr(problem_file, "TERMINATION_LOG", path)
    return path


def test_list_has_the_worst_first_and_each_cause_once() -> None:
    listed = write_problems([*failing("npc", ["cannot read", "cannot write"]), STOP])

    assert [each.kind for each in listed] == ["stop", "failing-work"]


def test_list_counts_what_exceeds_the_limit_of_a_kind() -> None:
    listed = write_problems(failing("npc", [f"{n} \udcff\n{'x' * 9999}" for n in range(1000)]))

    assert len(listed) == MAX_OF_KIND + 1
    assert listed[0].cause.startswith("0 ? x")
    assert len(listed[0].cause) <= MAX_LETTERS
    assert listed[-1].cause == "992 more of the kind failing-work"


@pytest.mark.parametrize("flag", ["--log-level=loud", "--loud"])
def test_bad_options_are_left_as_the_reason(
    flag: str, tmp_path: Path, termination_log: Path
) -> None:
    environ = {"WEAVE_SOCKET_PATH": f"{tmp_path}/api.sock", "WEAVE_STATE_DIR": str(tmp_path)}

    with pytest.raises(SystemExit):
        load_or_exit(Config, [flag], environ, prog="python -m weave_cni_shim")

    (left,) = problem_file.read(tmp_path)
    assert (left.service, left.kind) == ("cni-shim", "bad-options")
    assert "loud" in left.cause
    assert termination_log.read_text() == left.cause


async def run_in(folder: Path, body: str) -> None:
    main = f"""
        from weave_runtime.problems import problem_file
        problem_file.TERMINATION_LOG = Path("{folder}/termination-log")
        async def main(config, supervisor):
            {body}
        """
    await end_of(await start(main, f"--socket-path={folder}/api.sock"))


async def test_failed_service_leaves_its_reason(tmp_path: Path, termination_log: Path) -> None:
    await run_in(tmp_path, "raise Conflict('no nftables')")

    (left,) = problem_file.read(tmp_path)
    assert left.cause.endswith("has exited: cannot continue: no nftables")
    assert await asyncio.to_thread(termination_log.read_text) == left.cause


async def test_service_that_is_set_up_removes_the_former_reason(tmp_path: Path) -> None:
    problem_file.write(tmp_path, [STOP])

    await run_in(tmp_path, "supervisor.stop(); await supervisor.stopped()")

    assert problem_file.read(tmp_path) == []
