"""Chains and rules of nftables, and their text."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class PortChange(str):
    """A rule that changes a port, an address or the MSS. It is left out if the kernel refuses."""

    __slots__ = ()


class Chain(NamedTuple):
    """Rules from top to bottom. Without `hook`, only other rules lead to it."""

    name: str
    rules: Sequence[str]
    hook: str = ""

    def lines(self) -> list[str]:
        """The chain in the syntax of nft."""
        return [f"chain {self.name} {{", *([self.hook] if self.hook else []), *self.rules, "}"]


def drop(match: str, purpose: str) -> str:
    """A rule that drops what matches; with an empty match, everything.

    `purpose` is the reason in a few plain words, for `nft list ruleset` and `weave why`. nft takes
    at most 128 bytes, and no quotation marks.
    """
    return f'{match} drop comment "{purpose}"'.lstrip()


def reject(match: str, answer: str, purpose: str) -> str:
    """Like `drop`, but the sender gets an answer, such as `icmp host-unreachable`."""
    return f'{match} reject with {answer} comment "{purpose}"'.lstrip()


def when(condition: object, *rules: str) -> Sequence[str]:
    """These rules if the condition is true, otherwise none."""
    return rules if condition else ()
