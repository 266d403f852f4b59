"""Each test has one tier, and only a test that asks for it gets a second try."""

import os

import pytest

from tests import tiers

MARKERS = {
    "plain": [],
    "smoke": ["lab", "smoke"],
    "kernel": ["kernel"],
    "lab": ["lab", "second_try"],
    "sim": ["sim"],
    "slow": ["slow"],
    "nightly": ["kernel", "nightly"],
}


@pytest.fixture
def run(pytester, monkeypatch):
    """Runs one test for each entry of MARKERS. Returns the names of all tries, and the output."""

    def run(*arguments, uid=0, passes=True):
        monkeypatch.setattr(os, "geteuid", lambda: uid)
        monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        lines = ["import pytest", "pytestmark = pytest.mark.second_try"]
        for name, markers in MARKERS.items():
            lines += [f"@pytest.mark.{marker}" for marker in markers]
            lines.append(f"def test_{name}(): assert {passes}")
        pytester.makepyfile(test_it="\n".join(lines))
        pytester.makeini("[pytest]\nmarkers =\n " + "\n ".join([*MARKERS, "second_try"]))
        done = pytester.runpytest_inprocess("-p", "rerunfailures", *arguments, plugins=[tiers])
        reports = done.reprec.getreports("pytest_runtest_logreport")
        names = [each.nodeid.split("::test_")[1] for each in reports if each.when == "call"]
        return names, done.outlines

    return run


def test_each_test_is_in_exactly_one_tier(run):
    assert {tier: run("--tier", tier)[0] for tier in tiers.TARGETS} == {
        "quick": ["plain", "smoke"],
        "system": ["kernel", "lab", "sim", "slow"],
        "nightly": ["nightly"],
    }


def test_quick_tier_says_what_it_left_out_without_root(run):
    names, lines = run("--tier", "quick", uid=1000)

    assert names == ["plain"]
    assert "left out: 1 of test_it.py, for lack of root" in lines
    assert "left out: 4 of `make test-system`" in lines


def test_system_tier_leaves_nothing_out_without_root(run):
    assert run("--tier", "system", uid=1000)[0] == ["kernel", "lab", "sim", "slow"]


def test_long_tests_start_first(pytester, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makeini("[pytest]\nmarkers = long")
    pytester.makepyfile("import pytest\ndef test_a(): ...\n@pytest.mark.long\ndef test_b(): ...")

    done = pytester.runpytest_inprocess("-v", plugins=[tiers])

    done.stdout.fnmatch_lines(["*::test_b PASSED*", "*::test_a PASSED*"])


def test_only_a_test_with_its_own_marker_runs_again_and_is_named(run):
    names, lines = run("--tier", "system", "--second-tries", passes=False)

    assert names == ["kernel", "lab", "lab", "sim", "slow"]
    assert [line for line in lines if line.startswith("rerun: ")] == [
        "rerun: test_it.py::test_lab",
    ]
