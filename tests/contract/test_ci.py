"""The shell functions behind .ci/run are green only if each phase ran and passed."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[2]
PHASES = ROOT / ".ci" / "phases.sh"


def run(folder, script, since="== summary"):
    command = ["bash", "-c", f'. "$1"; {script}; finish', "run", PHASES]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout.partition(since)[2].splitlines()


@pytest.mark.parametrize("phase", ["1 fails false", "1 absent ./absent", "0.001 hangs sleep 60"])
def test_run_fails_with_any_of_its_phases(tmp_path, phase):
    status, summary = run(tmp_path, f"phase {phase}; phase 1 later true")

    assert (status, summary[-1]) == (1, "phases: 1 passed, 1 failed")


def test_summary_lists_the_slowest_tests_of_all_phases(tmp_path):
    script = "phase 1 one echo '9.50s call     a'; phase 1 two echo '10.25s setup    b'"

    _, summary = run(tmp_path, script, since="== slowest tests\n")

    assert summary[:2] == ["10.25s setup    b", "9.50s call     a"]


def test_workflow_runs_each_part_of_the_night():
    parts = re.search(r"(?m)^all=\((.*)\)", (ROOT / ".ci/nightly").read_text())[1].split()

    workflow = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())

    assert sorted(workflow["jobs"]["run"]["strategy"]["matrix"]["part"]) == sorted(parts)


def test_unknown_phase_is_refused_with_the_names_of_all():
    done = subprocess.run(
        [ROOT / ".ci/run", "lint", "lap"], capture_output=True, text=True, check=False
    )

    assert done.returncode == 2
    assert done.stderr.startswith("there is no phase lap; choose from: lint ")


def begun_phases(folder, *names):
    """Runs a copy of .ci/run whose phases do nothing."""
    (folder / ".ci").mkdir(exist_ok=True)
    shutil.copy(ROOT / ".ci/run", folder / ".ci")
    idle = 'phase() { echo "phase $2"; }; find_kubernetes() { :; }; finish() { exit; }'
    (folder / ".ci/phases.sh").write_text(f"logs=.; : >results; {idle}")
    for program in (folder / "scripts/leave-root-cgroup", folder / ".venv/bin/python"):
        program.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(shutil.which("true"), program)
    said = subprocess.check_output([folder / ".ci/run", *names], text=True)
    return [line.split()[1] for line in said.splitlines()]


def test_push_runs_each_phase_and_a_name_only_its_own(tmp_path):
    names = re.search(r"(?m)^all=\((.*)\)", (ROOT / ".ci/run").read_text())[1].split()

    def among_names(*chosen):
        return [each for each in begun_phases(tmp_path, *chosen) if each in names]

    assert among_names() == names
    assert [among_names(name) for name in names] == [[name] for name in names]


def test_runner_is_prepared_only_at_github():
    done = subprocess.run([ROOT / ".ci/prepare-runner"], env={}, capture_output=True, check=False)

    assert (done.returncode, b"only for the runners" in done.stderr) == (1, True)
