"""Calculates with CIDR prefixes as integers, with the same code for IPv4 and IPv6.

`ipaddress` is used only to parse and print: calculations with its objects take ten times as long.
A `Prefix` is always canonical: no bit is set below its length.
"""

from __future__ import annotations

import enum
import ipaddress
import struct
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache

# The process sleeve imports this module. `typing` would take half a megabyte there.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Self


class Family(enum.IntEnum):
    """An address family. The value is the IP version."""

    IPV4 = 4
    IPV6 = 6

    @property
    def bits(self) -> int:
        """Bits of an address: 32 or 128."""
        # Comparing with `Family.IPV4` takes twice as long, because the enum must find it first.
        return 32 if self == 4 else 128

    @property
    def octets(self) -> int:
        """Bytes of an address on the wire: 4 or 16."""
        return self.bits // 8


_UNPACK = struct.Struct(">8H").unpack
_WORDS = (":{:x}" * 8 + ":").format
# RFC 5952: `::` stands for the longest run of zeros, the first of equal ones, never for one zero.
_ZEROS = tuple(":0" * number + ":" for number in range(8, 1, -1))
# A run of addresses: the first one, and the one after the last.
_Run = tuple[Family, int, int]
_BY_OCTETS = {family.octets: family for family in Family}


@dataclass(frozen=True, slots=True, order=True)
class Prefix:
    """A CIDR block, or a single address. Sorts by family, address, length."""

    family: Family
    address: int
    length: int

    def __post_init__(self) -> None:
        bits = self.family.bits
        if not 0 <= self.length <= bits:
            raise ValueError(f"prefix length {self.length} is not between 0 and {bits}")
        if self.address >> bits:
            raise ValueError(f"address {self.address:#x} does not fit into {bits} bits")
        if self.length < bits and self.address & ((1 << (bits - self.length)) - 1):
            raise ValueError(
                f"{format_address(self.family, self.address)}/{self.length} has host bits set"
            )

    @classmethod
    def parse(cls, text: str) -> Self:
        """Reads `10.32.0.0/12`, `fd00::/64` or one address. Raises ValueError with the text."""
        try:
            network = ipaddress.ip_network(text.strip(), strict=True)
        except ValueError as error:
            raise ValueError(f"{text!r} is not an address range in CIDR form: {error}") from error
        return cls(Family(network.version), int(network.network_address), network.prefixlen)

    @classmethod
    def host(cls, family: Family, address: int) -> Self:
        """A single address as a prefix."""
        return cls(family, address, family.bits)

    @classmethod
    def from_bytes(cls, address: bytes, length: int) -> Self:
        """Reads an address of 4 or 16 bytes in network byte order. Raises ValueError."""
        family, number = address_from_bytes(address)
        return cls(family, number, length)

    def to_bytes(self) -> bytes:
        """The address in network byte order, 4 or 16 bytes."""
        return self.address.to_bytes(self.family.octets, "big")

    @property
    def size(self) -> int:
        """The number of addresses."""
        return 1 << (self.family.bits - self.length)

    @property
    def end(self) -> int:
        """The address after the last one."""
        return self.address + (1 << (self.family.bits - self.length))

    @property
    def is_host(self) -> bool:
        """Whether this is a single address."""
        return self.length == self.family.bits

    def contains(self, other: Prefix) -> bool:
        """Whether `other` lies inside this prefix or is equal. Both have the same family."""
        return (
            self.family is other.family
            and self.length <= other.length
            and other.address >> (self.family.bits - self.length)
            == self.address >> (self.family.bits - self.length)
        )

    def contains_address(self, address: int) -> bool:
        """Whether an address of this family lies inside."""
        return self.address <= address < self.end

    def overlaps(self, other: Prefix) -> bool:
        """Whether both have an address in common. Then one of them contains the other."""
        return self.contains(other) or other.contains(self)

    def halves(self) -> tuple[Prefix, Prefix]:
        """The lower and the upper half. Raises ValueError on a single address."""
        if self.is_host:
            raise ValueError(f"{self} cannot be halved")
        lower = Prefix(self.family, self.address, self.length + 1)
        return lower, Prefix(self.family, self.address + lower.size, self.length + 1)

    def parent(self) -> Prefix:
        """The block twice as large that contains this. Raises ValueError on a whole family."""
        if self.length == 0:
            raise ValueError(f"{self} has no parent")
        size = self.size * 2
        return Prefix(self.family, self.address - self.address % size, self.length - 1)

    def __str__(self) -> str:
        return f"{format_address(self.family, self.address)}/{self.length}"


def format_address(family: Family, address: int) -> str:
    """The address as text, in the canonical form of its family (RFC 5952 for IPv6)."""
    if family is Family.IPV4:
        return f"{address >> 24}.{address >> 16 & 255}.{address >> 8 & 255}.{address & 255}"
    text = _WORDS(*_UNPACK(address.to_bytes(16, "big")))
    for zeros in _ZEROS:
        if zeros in text:
            text = text.replace(zeros, "::", 1)
            break
    return text[not text.startswith("::") : len(text) - (not text.endswith("::"))]


def parse_address(text: str) -> tuple[Family, int]:
    """Reads one address. Raises ValueError with the text."""
    try:
        address = ipaddress.ip_address(text.strip())
    except ValueError as error:
        raise ValueError(f"{text!r} is not an IP address") from error
    return Family(address.version), int(address)


def address_from_bytes(raw: bytes) -> tuple[Family, int]:
    """Reads an address of 4 or 16 bytes in network byte order. Raises ValueError."""
    family = _BY_OCTETS.get(len(raw))
    if family is None:
        raise ValueError(f"an address has 4 or 16 bytes, not {len(raw)}")
    return family, int.from_bytes(raw, "big")


def address_text(raw: bytes) -> str:
    """An address of 4 or 16 bytes as text. Raises ValueError."""
    return format_address(*address_from_bytes(raw))


# The same blocks appear again and again. Identical objects are compared faster than equal ones.
@lru_cache(maxsize=4096)
def _block(family: Family, address: int, length: int) -> Prefix:
    return Prefix(family, address, length)


def cover(family: Family, start: int, end: int) -> list[Prefix]:
    """The fewest prefixes that make up the range [start, end), in order."""
    bits = family.bits
    found: list[Prefix] = []
    while start < end:
        # A block begins at a multiple of its size and must end within the range.
        aligned = (start & -start).bit_length() - 1 if start else bits
        fitting = (end - start).bit_length() - 1
        exponent = min(aligned, fitting)
        found.append(_block(family, start, bits - exponent))
        start += 1 << exponent
    return found


def coalesce(prefixes: Iterable[Prefix]) -> list[Prefix]:
    """The fewest disjoint prefixes that cover the same addresses, sorted."""
    return _covered(_runs(prefixes))


def subtract(prefixes: Iterable[Prefix], removed: Iterable[Prefix]) -> list[Prefix]:
    """`prefixes` without the addresses of `removed`: the fewest disjoint prefixes, sorted."""
    runs = _runs(prefixes)
    holes = _runs(removed) if runs else []
    rest: list[_Run] = []
    # The first hole that may overlap the current run.
    position = 0
    for family, begin, end in runs:
        start = begin
        while position < len(holes) and (holes[position][0], holes[position][2]) <= (family, start):
            position += 1
        index = position
        while index < len(holes) and holes[index][0] is family and holes[index][1] < end:
            rest.append((family, start, holes[index][1]))
            start = max(start, holes[index][2])
            index += 1
        rest.append((family, start, end))
    return _covered(rest)


def intersect(some: Iterable[Prefix], others: Iterable[Prefix]) -> list[Prefix]:
    """The addresses that are in both: the fewest disjoint prefixes, sorted."""
    first = _runs(some)
    second = _runs(others) if first else []
    found: list[_Run] = []
    one = other = 0
    while one < len(first) and other < len(second):
        family, start, end = first[one]
        other_family, other_start, other_end = second[other]
        if family is other_family and start < other_end and other_start < end:
            found.append((family, max(start, other_start), min(end, other_end)))
        if (family, end) <= (other_family, other_end):
            one += 1
        else:
            other += 1
    return _covered(found)


def overlap(some: Iterable[Prefix], others: Iterable[Prefix]) -> bool:
    """Whether an address is in both."""
    first = _runs(some)
    second = _runs(others) if first else []
    one = other = 0
    while one < len(first) and other < len(second):
        family, start, end = first[one]
        other_family, other_start, other_end = second[other]
        if family is other_family and start < other_end and other_start < end:
            return True
        if (family, end) <= (other_family, other_end):
            one += 1
        else:
            other += 1
    return False


def _runs(prefixes: Iterable[Prefix]) -> list[_Run]:
    """Returns the addresses as sorted runs that do not touch each other."""
    single = [(p.family, p.address, p.end) for p in prefixes]
    if len(single) <= 1:
        return single
    single.sort()
    runs: list[_Run] = []
    for family, start, end in single:
        if runs and runs[-1][0] is family and start <= runs[-1][2]:
            runs[-1] = family, runs[-1][1], max(runs[-1][2], end)
        else:
            runs.append((family, start, end))
    return runs


def _covered(runs: Iterable[_Run]) -> list[Prefix]:
    return [piece for family, start, end in runs for piece in cover(family, start, end)]
