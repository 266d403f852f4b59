"""The waits between tries."""

from __future__ import annotations

from weave_runtime.tasks.backoff import Backoff


def test_waits_double_up_to_the_limit_until_a_success() -> None:
    backoff = Backoff(1.0, 5.0)

    failures = [backoff.next_s() for _ in range(5)]
    backoff.reset()

    assert failures == [1.0, 2.0, 4.0, 5.0, 5.0]
    assert backoff.next_s() == 1.0
