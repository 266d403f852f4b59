"""Valid names, and the table of the names of all peers."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

# Of one host. With the longest names its document still fits into the mesh's 1 MiB.
MAX_NAMES = 2048
# Of all hosts.
MAX_TOTAL = 50_000
# This host as a peer of the table. Its names need no gossip, and always have room.
SELF = ""
# A project is a hash of its name, or one of these.
UNKNOWN_PROJECT, NO_PROJECT = 0, 1
_SHORT_ID = re.compile(r"[0-9a-f]{12}")
_MAX_LENGTH = 253
_LABEL = re.compile(r"[a-zA-Z0-9_-]{1,63}")


class Entry(NamedTuple):
    """One address of a name. The name has the domain, and no final dot."""

    name: str
    address: str
    container: str = ""
    project: int = UNKNOWN_PROJECT
    # The isolated subnet of the address.
    subnet: str = ""
    # The container's name, and not an alias.
    primary: bool = False


class Claim(NamedTuple):
    """A name that a Compose project keeps for itself. Hashes keep private names off the mesh."""

    project: int
    name: int


def digest(text: str) -> int:
    """The hash of a project, or of a name with the domain."""
    return int.from_bytes(hashlib.sha256(text.encode(errors="replace")).digest()[:8])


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
    """A change costs only as much as the names of its peer. Each change raises `version`."""

    def __init__(self, domain: str) -> None:
        self.domain = domain
        self.version = 0
        self._reachable: Collection[str] = {SELF}
        self._of_peer: dict[str, list[Entry]] = {}
        # By name and by address, then by peer.
        self._index: dict[str, dict[str, list[Entry]]] = {}
        # By peer, then by project.
        self._claims: dict[str, dict[int, set[int]]] = {}

    @property
    def reachable(self) -> Collection[str]:
        """The peers whose names are found. The claims of the others still count."""
        return self._reachable

    @reachable.setter
    def reachable(self, peers: Collection[str]) -> None:
        self.version += peers != self._reachable
        self._reachable = peers

    def put(self, peer: str, entries: Iterable[Entry], claims: Iterable[Claim] = ()) -> None:
        """Replaces a peer's names and claims, and ignores names of other domains. Raises ValueError
        if there is no room. Then the peer has no names."""
        self.version += 1
        self._claims.pop(peer, None)
        for claim in claims:
            self._claims.setdefault(peer, {}).setdefault(claim.project, set()).add(claim.name)
        for word in {word for old in self._of_peer.pop(peer, ()) for word in self._words(old)}:
            del self._index[word][peer]
            if not self._index[word]:
                del self._index[word]
        kept = [entry for entry in entries if is_within(entry.name, self.domain)]
        if kept and peer != SELF and len(kept) + sum(map(len, self._of_peer.values())) > MAX_TOTAL:
            raise ValueError(f"all hosts together may have {MAX_TOTAL} names")
        if kept:
            self._of_peer[peer] = kept
        for entry in kept:
            for word in self._words(entry):
                self._index.setdefault(word, {}).setdefault(peer, []).append(entry)

    def find(self, word: str = "") -> Iterator[tuple[Entry, str]]:
        """The entries of reachable peers with this name or address, or all. Each with its peer.
        A container's short id is a name of its entries."""
        for peer, entries in (self._index.get(word, {}) if word else self._of_peer).items():
            if peer in self._reachable:
                yield from ((entry, peer) for entry in entries)

    def names_of(self, project: int) -> set[int]:
        """The hashes of the names that a project has on any host."""
        return {name for each in self._claims.values() for name in each.get(project, ())}

    def is_claimed(self, name: int) -> bool:
        """Whether any project has the name with this hash."""
        return any(name in names for each in self._claims.values() for names in each.values())

    def _words(self, entry: Entry) -> set[str]:
        words = {entry.name, entry.address}
        if _SHORT_ID.fullmatch(entry.container) and entry.primary:
            words.add(f"{entry.container}.{self.domain}")
        return words
