"""Valid names, and the table of the names of all peers."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

# Of one host. With the longest names its document still fits into the mesh's 1 MiB.
MAX_NAMES = 2048
# Of all hosts.
MAX_TOTAL = 50_000
# This host as a peer of the table. Its names need no gossip, and always have room.
SELF = ""
_MAX_LENGTH = 253
_LABEL = re.compile(r"[a-zA-Z0-9_-]{1,63}")


class Entry(NamedTuple):
    """One address of a name. The name has the domain, and no final dot."""

    name: str
    address: str
    container: str = ""


def parse_name(text: str) -> str:
    """A name in lower case without the final dot. Raises ValueError."""
    name = text.removesuffix(".")
    if len(name) > _MAX_LENGTH or not all(map(_LABEL.fullmatch, name.split("."))):
        raise ValueError(
            f"{text[:_MAX_LENGTH]!r} is not a DNS name:"
            " use 1 to 63 letters, digits, - and _ between dots"
        )
    return name.lower()


def is_within(name: str, domain: str) -> bool:
    """Whether a name is the domain or below it."""
    return f".{name}".endswith(f".{domain}")


def qualified(text: str, domain: str) -> str:
    """Appends the domain to a name that lacks it. Raises ValueError."""
    name = parse_name(text)
    return name if is_within(name, domain) else parse_name(f"{name}.{domain}")


class Table:
    """A change costs only as much as the names of its peer."""

    def __init__(self, domain: str) -> None:
        self.domain = domain
        self.reachable: Collection[str] = {SELF}
        self._of_peer: dict[str, list[Entry]] = {}
        # By name and by address, then by peer.
        self._index: dict[str, dict[str, list[Entry]]] = {}

    def put(self, peer: str, entries: Iterable[Entry]) -> None:
        """Replaces a peer's names, and ignores those of other domains. Raises ValueError if there
        is no room. Then the peer has no names."""
        for word in {w for old in self._of_peer.pop(peer, ()) for w in (old.name, old.address)}:
            del self._index[word][peer]
            if not self._index[word]:
                del self._index[word]
        kept = [entry for entry in entries if is_within(entry.name, self.domain)]
        if kept and peer != SELF and len(kept) + sum(map(len, self._of_peer.values())) > MAX_TOTAL:
            raise ValueError(f"all hosts together may have {MAX_TOTAL} names")
        if kept:
            self._of_peer[peer] = kept
        for entry in kept:
            for word in (entry.name, entry.address):
                self._index.setdefault(word, {}).setdefault(peer, []).append(entry)

    def find(self, word: str = "") -> Iterator[tuple[Entry, str]]:
        """The entries of reachable peers with this name or address, or all. Each with its peer."""
        for peer, entries in (self._index.get(word, {}) if word else self._of_peer).items():
            if peer in self.reachable:
                yield from ((entry, peer) for entry in entries)
