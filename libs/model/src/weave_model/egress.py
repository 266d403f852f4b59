"""The option that gives pods a fixed source address outside the cluster (docs/adr/0028).

Only an option grants this. The owner of a pod could write a label or an annotation.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from weave_model.attachment import Workload
from weave_model.prefix import Family, Prefix, format_address, parse_address
from weave_model.usable import unusable

# The router has six bits of the packet mark for the number of an entry.
MAX_ENTRIES = 64
MAX_ADDRESSES = 16
_ENTRY = re.compile(r"([a-z0-9-]{1,63})(?:/([a-z0-9.*-]{1,253}))?=([^@]+)(?:@(.+))?")


@dataclass(frozen=True, slots=True)
class Entry:
    """Pods of a namespace with a name, in which `*` is any text, and their source addresses."""

    namespace: str
    name: str
    # The preferred one comes first.
    addresses: tuple[Prefix, ...]
    # Empty: all outside the cluster.
    to: tuple[Prefix, ...] = ()

    @property
    def selector(self) -> str:
        """The same text for all entries that select the same pods: `payments/*`."""
        return f"{self.namespace}/{self.name}"

    def selects(self, pod: Workload) -> bool:
        """Whether the entry is about this pod."""
        pattern = ".*".join(map(re.escape, re.split(r"\*+", self.name)))
        return pod.namespace == self.namespace and re.fullmatch(pattern, pod.name) is not None

    def concerns(self, family: Family) -> bool:
        """Whether it has destinations of this family."""
        return not self.to or any(network.family is family for network in self.to)

    def leads_to(self, destination: Prefix) -> bool:
        """Whether the entry is about these addresses, if they are outside the cluster."""
        return not self.to or any(network.contains(destination) for network in self.to)

    def __str__(self) -> str:
        to = "@" + "+".join(map(str, self.to)) if self.to else ""
        return f"{self.selector}={'+'.join(map(bare, self.addresses))}{to}"


def parse_entry(text: str) -> Entry:
    """Reads `payments/web-*=192.0.2.10+192.0.2.11@198.51.100.0/24`. Raises ValueError."""
    found = _ENTRY.fullmatch(text)
    if found is None:
        raise ValueError(
            "expected NAMESPACE[/POD]=ADDRESS[+ADDRESS][@NETWORK[+NETWORK]]; only POD may contain *"
        )
    addresses = tuple(Prefix.host(*parse_address(each)) for each in found[3].split("+"))
    if len(addresses) > MAX_ADDRESSES:
        raise ValueError(f"{len(addresses)} addresses, at most {MAX_ADDRESSES} are allowed")
    for address in addresses:
        if what := unusable(address.family, address.address):
            raise ValueError(f"{bare(address)} cannot be a source address: {what}")
        if addresses.count(address) > 1:
            raise ValueError(f"{bare(address)} is there twice; give it once")
    to = tuple(map(Prefix.parse, found[4].split("+"))) if found[4] else ()
    return Entry(found[1], found[2] or "*", addresses, to)


def parse_entries(text: str, ranges: Collection[Prefix]) -> tuple[Entry, ...]:
    """Reads and checks a whole value. `ranges` are those of pods. Raises ValueError."""
    entries = []
    for each in text.replace(",", " ").split():
        try:
            entries.append(parse_entry(each))
        except ValueError as error:
            raise ValueError(f"{each!r}: {error}") from error
    check_entries(entries)
    check_ranges(entries, ranges)
    return tuple(entries)


def check_entries(entries: Sequence[Entry]) -> None:
    """Raises ValueError for too many entries, and for one that an earlier entry hides."""
    if len(entries) > MAX_ENTRIES:
        raise ValueError(f"{len(entries)} entries, at most {MAX_ENTRIES} are allowed")
    for number, entry in enumerate(entries):
        for earlier in entries[:number]:
            has_pods = earlier.namespace == entry.namespace and earlier.name in ("*", entry.name)
            if has_pods and (all(map(earlier.leads_to, entry.to)) if entry.to else not earlier.to):
                raise ValueError(
                    f"{entry} would never apply, because {earlier} comes first; "
                    "put the narrower entry first, or join them"
                )


def check_ranges(entries: Sequence[Entry], ranges: Collection[Prefix]) -> None:
    """Raises ValueError for an address or a destination inside the ranges of pods."""
    for entry in entries:
        for each in (*entry.addresses, *entry.to):
            if inside := next((pods for pods in ranges if pods.contains(each)), None):
                shown = bare(each) if each.is_host else each
                raise ValueError(f"{shown} is inside the address range of pods, {inside}")


def bare(address: Prefix) -> str:
    """An address without its length."""
    return format_address(address.family, address.address)
