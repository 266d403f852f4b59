"""Loads, compares and updates the table `inet weave` in the kernel.

nft prints rules in its own form. So the router reads the table back once after loading, and
compares later listings with that.
"""

from __future__ import annotations

import errno
import json
import logging
import os
import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from weave_model.prefix import Prefix, coalesce, cover, parse_address
from weave_router.core.planner.memo import Memo
from weave_router.core.rules import ruleset, trials
from weave_router.core.state import Binding, Element
from weave_router.kernel.firewall import features
from weave_router.kernel.firewall.nftables import Nftables, NftablesError
from weave_runtime.rpc.messages import read_address, read_prefix

# A listing may fail for a moment, for example if the table changes faster than it can be read.
LIST_TRIES = 5
LIST_PAUSE_S = 0.05

log = logging.getLogger(__name__)


class WeaveTable:
    """Reads and writes the router's table. Only `update` is safe for two threads at once."""

    def __init__(self, nft: Nftables) -> None:
        self._nft = nft
        # The text that was loaded last, and how nft lists it.
        self._body = ""
        self._listing = ""
        self._memo = Memo()

    def found(self) -> tuple[str, dict[str, frozenset[Element]]]:
        """The loaded text and the elements of the sets. The text is empty if
        the kernel has other rules.

        Raises NftablesError.
        """
        objects = self._list()
        if objects is None:
            return "", {}
        body = self._body if self._body and _rules(objects) == self._listing else ""
        return body, _elements(objects, self._memo)

    def load(self, body: str) -> None:
        """Replaces the rules by `body` in one transaction and keeps the
        elements. Raises NftablesError."""
        if body == self._body:
            self._load(body)
            return
        listing = ""
        for _ in range(LIST_TRIES):
            before, generation = listing, self._nft.generation()
            self._load(body)
            listing = _rules(self._nft.listing(ruleset.TABLE, elements=False))
            # What another program has written in between must not count as right.
            if listing == before or self._nft.generation() == generation + 1:
                self._body, self._listing = body, listing
                return
        self._body = ""

    def update(
        self, removed: Mapping[str, Iterable[Element]], added: Mapping[str, Iterable[Element]]
    ) -> None:
        """Changes elements in one transaction. If it raises NftablesError, nothing has changed."""
        commands = ruleset.update(removed, added)
        if commands:
            self._nft.run(ruleset.TABLE, commands)

    def has_comment(self, comment: str) -> bool:
        """Whether a rule has this comment. Raises NftablesError."""
        objects = self._list(elements=False) or []
        return any(item["rule"].get("comment") == comment for item in objects if "rule" in item)

    def dropped(self) -> dict[str, int]:
        """The values of the counters. Raises NftablesError."""
        return self._nft.counters(ruleset.TABLE)

    def hold_back(self, addresses: Iterable[Prefix], stem: str) -> None:
        """Puts these addresses into the sets of a limit. Raises NftablesError."""
        commands = ruleset.hold_back(addresses, stem)
        if commands:
            self._nft.run(ruleset.TABLE, commands)

    def remove(self) -> None:
        """Removes the table. Idempotent."""
        self._nft.remove(ruleset.TABLE)
        self._body = self._listing = ""

    def _list(self, *, elements: bool = True) -> list[dict[str, Any]] | None:
        """The table as nft lists it. None: there is none. Raises NftablesError."""
        for tries_left in reversed(range(LIST_TRIES)):
            try:
                return self._nft.listing(ruleset.TABLE, elements=elements)
            except NftablesError as error:
                # Other errors must not count as an empty table, or the ports
                # of all pods would close.
                if os.strerror(errno.ENOENT) in str(error):
                    return None
                log.warning("cannot list table %s: %s", ruleset.TABLE, error)
                if not tries_left:
                    raise
                time.sleep(LIST_PAUSE_S)
        return None

    def _names(self) -> list[list[str]]:
        """Those of the chains, and those of the sets."""
        objects = self._list(elements=False) or []
        return [[item[k]["name"] for item in objects if k in item] for k in ("chain", "set")]

    def _load(self, body: str) -> None:
        try:
            self._nft.run(ruleset.TABLE, ruleset.replacement(body, *self._names()))
        except NftablesError:
            plain, bare = ruleset.without_port_changes(body), trials.without_labels(body)
            if plain != body and not features.can_change_packets(self._nft):
                self._load(plain)
                log.warning(
                    "the kernel lets no rule change a packet, so the spare port does not work, "
                    "and the MSS of pods is not clamped"
                )
            elif bare != body and not features.has_labels(self._nft):
                self._load(bare)
            else:
                # A set of another release may have another type.
                self._create_again(body)

    def _create_again(self, body: str) -> None:
        try:
            self._nft.run(ruleset.TABLE, self._replacement(body))
        except NftablesError as error:
            if missing := features.lacking(self._nft):
                raise NftablesError(f"the kernel lacks {', '.join(missing)}") from error
            raise

    def _replacement(self, body: str) -> str:
        elements = _elements(self._list() or [], Memo())
        kept = {name: found for name, found in elements.items() if f"set {name} " in body}
        return (
            f"add table {ruleset.TABLE}\ndelete table {ruleset.TABLE}\n"
            f"table {ruleset.TABLE} {{\n{body}}}\n" + ruleset.update({}, kept)
        )


def _rules(objects: Sequence[Mapping[str, Any]]) -> str:
    """Chains and rules without the parts that differ between loads, for comparison."""
    kept = [
        {name: value for name, value in item[kind].items() if name not in ("handle", "index")}
        for item in objects
        for kind in ("chain", "rule")
        if kind in item
    ]
    kept.sort(key=lambda each: (each.get("chain") or each["name"], "chain" in each))
    # A dormant table has its rules, but no packet meets them.
    has_flags = any(item["table"].get("flags", []) != [] for item in objects if "table" in item)
    return json.dumps([has_flags, kept], sort_keys=True)


def _elements(objects: Iterable[Mapping[str, Any]], memo: Memo) -> dict[str, frozenset[Element]]:
    sets = [item["set"] for item in objects if "set" in item]
    # Packets fill the sets with a timeout, as those of the limits.
    kept = [found for found in sets if "timeout" not in found.get("flags", ())]
    return {found["name"]: memo.latest(found["name"], _set_elements, found) for found in kept}


def _set_elements(found: Mapping[str, Any]) -> frozenset[Element]:
    elements: list[Element] = []
    for element in found.get("elem", ()):
        match element:
            case {"concat": [str(link), str(mac), str(address)]}:
                raw = bytes(int(part, 16) for part in mac.split(":"))
                elements.append(Binding(link, raw, Prefix.parse(address)))
            case {"prefix": {"addr": str(address), "len": int(length)}}:
                elements.append(read_prefix(f"{address}/{length}", found["name"]))
            case {"range": [str(first), str(last)]}:
                family, start = parse_address(first)
                elements += cover(family, start, parse_address(last)[1] + 1)
            case str(address):
                elements.append(read_address(address, found["name"]))
            case _:
                raise ValueError(f"set {found['name']} has an element of unknown form: {element!r}")
    prefixes = [element for element in elements if isinstance(element, Prefix)]
    if len(prefixes) < len(elements):
        return frozenset(elements)
    if ruleset.holds_prefixes(found["name"]):
        # The kernel may merge adjacent elements.
        return frozenset(coalesce(prefixes))
    return frozenset(prefixes)
