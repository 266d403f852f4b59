"""A long run continues where it was stopped."""

from __future__ import annotations

from pathlib import Path

from tests.sim_ipam.record import COMPARED, SAVED_EVERY, Record


def test_seeds_that_have_run_do_not_run_again(tmp_path: Path) -> None:
    path = tmp_path / "seeds.json"
    record = Record(path, "a1", 1000, 5)
    record.add(5, "")
    record.add(6, "Broken: twice")

    again = Record(path, "a1", 1000, 5)

    assert again.rest(4) == range(7, 9)
    assert again.rest(1) == range(6, 6)
    assert again.series.failed == {"6": "Broken: twice"}


def test_another_core_runs_all_seeds_and_keeps_what_is_known(tmp_path: Path) -> None:
    path = tmp_path / "seeds.json"
    Record(path, "a1", 1000, 5).add(5, "Broken: twice")

    other = Record(path, "b2", 1000, 5)
    other.add(5, "")

    assert other.rest(3) == range(6, 8)
    assert Record(path, "a1", 1000, 5).series.failed == {"5": "Broken: twice"}


def run_all(record: Record, digest: str, seeds: int, fault: str = "") -> None:
    for seed in record.rest(seeds):
        record.add(seed, fault, digest)
    record.save()


def test_a_killed_run_repeats_only_its_last_seeds(tmp_path: Path) -> None:
    record = Record(tmp_path / "seeds.json", "a1", 1000, 1)
    for seed in record.rest(SAVED_EVERY + 5):
        record.add(seed, "")

    assert Record(tmp_path / "seeds.json", "a1", 1000, 1).series.done == SAVED_EVERY


def test_another_core_with_the_same_histories_continues_with_the_series(tmp_path: Path) -> None:
    path = tmp_path / "seeds.json"
    run_all(Record(path, "a1", 1000, 1), "same", COMPARED + 40)
    record = Record(path, "b2", 1000, 1)
    run_all(record, "same", COMPARED)

    record.join()
    run_all(record, "", COMPARED + 50)

    assert record.series.versions == {"a1": COMPARED + 40, "b2": 10}


def test_another_core_with_other_histories_runs_all_seeds(tmp_path: Path) -> None:
    path = tmp_path / "seeds.json"
    run_all(Record(path, "a1", 1000, 1), "same", COMPARED + 40)
    record = Record(path, "b2", 1000, 1)
    run_all(record, "same", COMPARED - 1)
    run_all(record, "other", COMPARED)

    record.join()

    assert record.rest(COMPARED + 40) == range(1 + COMPARED, 1 + COMPARED + 40)


def test_a_series_with_a_failed_seed_does_not_continue(tmp_path: Path) -> None:
    path = tmp_path / "seeds.json"
    before = Record(path, "a1", 1000, 1)
    run_all(before, "same", COMPARED)
    run_all(before, "", COMPARED + 1, "Broken: twice")
    record = Record(path, "b2", 1000, 1)
    run_all(record, "same", COMPARED)

    record.join()

    assert record.rest(COMPARED + 1) == range(1 + COMPARED, 2 + COMPARED)
