"""The shell functions behind .ci/run are green only if each phase ran and passed."""

import re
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


def test_summary_names_each_rerun(tmp_path):
    status, summary = run(tmp_path, "phase 1 one echo 'rerun: a'; phase 1 two echo 'rerun: b'")

    assert (status, summary[-3:]) == (0, ["rerun: a", "rerun: b", "phases: 2 passed, 0 failed"])


def test_summary_lists_the_slowest_tests_of_all_phases(tmp_path):
    script = "phase 1 one echo '9.50s call     a'; phase 1 two echo '10.25s setup    b'"

    _, summary = run(tmp_path, script, since="== slowest tests\n")

    assert summary[:2] == ["10.25s setup    b", "9.50s call     a"]


def test_workflow_runs_each_part_of_the_night():
    parts = re.search(r"(?m)^all=\((.*)\)", (ROOT / ".ci/nightly").read_text())[1].split()

    workflow = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())

    assert sorted(workflow["jobs"]["run"]["strategy"]["matrix"]["part"]) == sorted(parts)
