"""All faults of a node are in one list, and changes are logged."""

from __future__ import annotations

import pytest

from weave_router.node.problems import Problem, Problems

SLOW = Problem("unchecked", "pods are slow")
CUT = Problem("forward-blocked", "pods are cut off", stops_pods=True)


def test_problems_keep_an_entry_until_its_source_withdraws_it() -> None:
    problems = Problems()
    problems.tell("speed", [SLOW])
    problems.tell("reach", [CUT])
    assert list(problems) == [CUT, SLOW]
    assert problems.stopping() == CUT.text

    problems.tell("reach", [])

    assert list(problems) == [SLOW]
    assert not problems.stopping()


def test_problems_log_one_line_for_each_change(caplog: pytest.LogCaptureFixture) -> None:
    problems = Problems()
    with caplog.at_level("INFO"):
        for told in ([SLOW], [SLOW], [SLOW, CUT], [CUT], []):
            problems.tell("all", told)

    assert [(record.levelname, record.getMessage()) for record in caplog.records] == [
        ("WARNING", SLOW.text),
        ("WARNING", CUT.text),
        ("INFO", f"solved: {SLOW.text}"),
        ("INFO", f"solved: {CUT.text}"),
    ]
