"""Each test has one tier, and a push runs only a fixed part of one."""

import os

import pytest

from tests import tiers

MARKERS = {
    "plain": [],
    "smoke": ["lab", "smoke"],
    "kernel": ["kernel"],
    "lab": ["lab"],
    "sim": ["sim"],
    "slow": ["slow"],
    "nightly": ["kernel", "nightly"],
}


@pytest.fixture
def run(pytester, monkeypatch):
    """Runs one test for each entry of MARKERS. Returns their names, and the output."""

    def run(*arguments, uid=0):
        monkeypatch.setattr(os, "geteuid", lambda: uid)
        monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        lines = ["import pytest"]
        for name, markers in MARKERS.items():
            lines += [f"@pytest.mark.{marker}" for marker in markers]
            lines.append(f"def test_{name}(): ...")
        pytester.makepyfile(test_it="\n".join(lines))
        pytester.makeini("[pytest]\nmarkers =\n " + "\n ".join(MARKERS))
        done = pytester.runpytest_inprocess(*arguments, plugins=[tiers])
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


@pytest.mark.parametrize(
    ("entry", "wanted"),
    [
        ("test_it.py", ["kernel", "lab", "sim", "slow"]),
        ("test_it.py::test_lab", ["kernel", "lab"]),
        ("test_it.py::test_la", ["kernel"]),
    ],
)
def test_push_runs_the_kernel_tests_and_those_of_its_list(run, monkeypatch, entry, wanted):
    monkeypatch.setattr(tiers, "EACH_PUSH", [entry])

    assert run("--tier", "system", "--each-push")[0] == wanted
