"""Stores very many labels of one pod in about the size that they have in its object."""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import ItemsView, Iterator, Mapping
from itertools import accumulate, chain, pairwise

# In a dict, a label takes 150 bytes more, and is found ten times as fast.
PACKED_ABOVE = 64


class PackedLabels(Mapping[str, str]):
    """Has all keys and values in one text, sorted by key. It never changes."""

    __slots__ = ("_starts", "_text")

    def __init__(self, labels: Mapping[str, str]) -> None:
        parts = list(chain.from_iterable(sorted(labels.items())))
        self._text = "".join(parts)
        self._starts = array("I", accumulate(map(len, parts), initial=0))

    def __getitem__(self, key: str) -> str:
        at = 2 * bisect_left(range(len(self)), key, key=lambda number: self._part(2 * number))
        if at == 2 * len(self) or self._part(at) != key:
            raise KeyError(key)
        return self._part(at + 1)

    def __iter__(self) -> Iterator[str]:
        return map(self._part, range(0, 2 * len(self), 2))

    def __len__(self) -> int:
        return len(self._starts) // 2

    def __eq__(self, other: object) -> bool:
        if isinstance(other, PackedLabels):
            return (self._text, self._starts) == (other._text, other._starts)
        return isinstance(other, Mapping) and len(other) == len(self) and super().__eq__(other)

    __hash__ = None  # type: ignore[assignment]  # As that of a dict.

    def items(self) -> ItemsView[str, str]:
        """Returns the labels of a copy, which needs no search for each."""
        parts = (self._text[start:end] for start, end in pairwise(self._starts))
        return dict(zip(parts, parts, strict=True)).items()

    def _part(self, number: int) -> str:
        return self._text[self._starts[number] : self._starts[number + 1]]
