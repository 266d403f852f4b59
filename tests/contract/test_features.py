"""tests/features.toml finds each test, and names only tests that exist."""

import fnmatch
import re
import subprocess
import sys

import pytest

from tests.features import (
    EACH_PUSH,
    FEATURES,
    PATHS_OF_EACH_PUSH,
    ROOT,
    all_modules,
    commands_of,
    is_within,
    modules_of,
)


def test_each_module_belongs_to_a_feature():
    found = {path for name in FEATURES for path in modules_of(name)}

    assert set(all_modules()) - found == set()


def test_no_lab_module_is_outside_the_folder_of_a_feature():
    folders = {path.split("/")[2] for path in all_modules() if path.startswith("tests/lab/")}

    assert folders == set(FEATURES)


@pytest.mark.parametrize("name", FEATURES)
def test_feature_has_a_test_of_each_push_and_no_stale_entry(name):
    feature, makefile = FEATURES[name], (ROOT / "Makefile").read_text()

    assert feature["each_push"]
    assert [each for each in feature["tests"] if not fnmatch.filter(all_modules(), each)] == []
    assert [
        each for each in feature.get("make", ()) if f"\n{each.split()[0]}:" not in makefile
    ] == []


def test_each_suite_of_the_real_cluster_belongs_to_a_feature():
    runs = " ".join(each for feature in FEATURES.values() for each in feature.get("make", ()))
    named = {
        name
        for names in re.findall(r"SUITES=('.*?'|\w+)", runs)
        for name in names.strip("'").split()
    }
    suites = {path.stem for path in (ROOT / "tests/k8s/suite").glob("[a-z]*.py")}

    # Three have a target of their own, and one needs another Kubernetes.
    assert named == suites - {"conformance", "egress", "record", "old_kubernetes"}


def test_feature_runs_its_tests_of_all_tiers():
    here, emulated, cluster = commands_of("egress")

    assert {"services/router/tests/test_egress.py", "tests/lab/egress/test_egress_faults.py"} < set(
        here
    )
    assert emulated[1:] == ["test-debian-kernel", "TESTS=tests/debian_kernel/test_egress_ipvs.py"]
    assert cluster == ["make", "e2e-egress"]


def test_simulations_run_beside_no_lab():
    others, simulations, *_ = commands_of("addresses")

    assert [path for path in others if path.startswith("tests/sim")] == []
    assert "tests/sim_ipam/test_chaos.py" in simulations


@pytest.mark.slow
def test_each_entry_of_a_push_names_a_test_that_a_push_runs():
    options = "--collect-only", "-q", "--tier=system", "--each-push"
    command = [sys.executable, "-m", "pytest", *options, *PATHS_OF_EACH_PUSH]

    tests = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()

    assert [e for e in EACH_PUSH if not any(is_within(test, e) for test in tests)] == []
