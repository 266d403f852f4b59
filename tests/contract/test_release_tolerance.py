"""A benchmark may be 3 % worse than that of a former release."""

import pytest

from bench.figures import Row, exit_status, within_tolerance


@pytest.mark.parametrize(
    ("is_rate", "ratio", "status"),
    [
        (True, 1.5, 0),
        (True, 0.975, 0),
        (True, 0.965, 1),
        (False, 0.5, 0),
        (False, 1.025, 0),
        (False, 1.035, 1),
    ],
)
def test_check_fails_only_beyond_the_tolerance(is_rate, ratio, status):
    row = within_tolerance(Row("measure", "now", "then", ratio), is_rate=is_rate)

    assert exit_status([row], check=True) == status
