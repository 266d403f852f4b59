"""The router's table as nft lists it. An error does not count as an empty table."""

from __future__ import annotations

from typing import Any

import pytest

from weave_router.kernel.firewall import table
from weave_router.kernel.firewall.nftables import NftablesError
from weave_router.kernel.firewall.table import LIST_TRIES, WeaveTable

SETS: list[dict[str, Any]] = [
    {
        "set": {
            "name": "bindings4",
            "elem": [{"concat": ["vethwepl1", "0a:20:0a:20:00:01", "10.32.0.1"]}],
        }
    }
]


class Nft:
    """Answers listings with the given results, one after the other."""

    def __init__(self, *answers: list[dict[str, Any]] | str) -> None:
        self.answers = list(answers)

    def listing(self, _table: str, *, elements: bool = True) -> list[dict[str, Any]]:
        answer = self.answers.pop(0)
        if isinstance(answer, str):
            raise NftablesError(answer)
        return answer if elements else []


@pytest.fixture(autouse=True)
def _no_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(table, "LIST_PAUSE_S", 0.0)


def listed(nft: Nft) -> dict[str, Any]:
    return WeaveTable(nft).found()[1]  # type: ignore[arg-type]


def test_found_is_empty_without_a_table() -> None:
    assert listed(Nft("Error: No such file or directory list table inet weave")) == {}


def test_found_repeats_a_listing_that_fails() -> None:
    found = listed(Nft("Error: Interrupted system call", "Error: Device or resource busy", SETS))

    assert [element.link for element in found["bindings4"]] == ["vethwepl1"]


def test_found_raises_when_the_table_cannot_be_listed() -> None:
    with pytest.raises(NftablesError, match="Cannot allocate memory"):
        listed(Nft(*["Error: Cannot allocate memory"] * LIST_TRIES))
