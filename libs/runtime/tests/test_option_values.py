"""The texts that options accept as numbers, durations and folders."""

from __future__ import annotations

from datetime import timedelta
from pathlib import Path

import pytest

from weave_model.options import parse_duration, parse_interval
from weave_runtime.configuration.option_values import parse_folder


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("250ms", timedelta(milliseconds=250)),
        ("60s", timedelta(minutes=1)),
        ("1m30s", timedelta(seconds=90)),
        ("1.5h", timedelta(minutes=90)),
        ("20us", timedelta(microseconds=20)),
    ],
)
def test_duration_is_read_as_go_writes_it(text: str, expected: timedelta) -> None:
    assert parse_duration(text) == expected


@pytest.mark.parametrize("text", ["0s", "0ms", "0h0m", "1us", "9ms"])
def test_parse_interval_refuses_very_short_times(text: str) -> None:
    with pytest.raises(ValueError, match="at least 10ms"):
        parse_interval(text)


def test_parse_interval_refuses_more_than_a_year() -> None:
    with pytest.raises(ValueError, match="at most 365 days"):
        parse_interval("999999999999999h")


@pytest.mark.parametrize("text", ["/", "/proc", "/proc/sys/net", "/sys/fs", "/tmp/../proc/1"])
def test_parse_folder_refuses_the_root_and_folders_of_the_kernel(text: str) -> None:
    with pytest.raises(ValueError, match="expected a folder"):
        parse_folder(text)


def test_parse_folder_refuses_a_file_and_accepts_a_missing_folder(tmp_path: Path) -> None:
    (tmp_path / "file").touch()

    assert parse_folder(str(tmp_path / "new")) == tmp_path / "new"
    with pytest.raises(ValueError, match="this is a file"):
        parse_folder(str(tmp_path / "file"))
