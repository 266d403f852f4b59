"""The options of an allocator."""

from __future__ import annotations

from dataclasses import dataclass

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import Genesis
from weave_model.usable import MIN_RANGE_ADDRESSES

# In this time the connection tracking, the ARP caches and the policy sets of other nodes forget the
# address.
DEFAULT_QUARANTINE_S = 60.0


@dataclass(frozen=True, slots=True)
class Consensus:
    """The peers elect the first ring. `peers` is the expected number of voters, including this
    peer."""

    peers: int

    def __post_init__(self) -> None:
        if self.peers < 1:
            raise ValueError(f"consensus={self.peers}: an election needs at least 1 voter")


@dataclass(frozen=True, slots=True)
class Seeded:
    """The operator lists the seeds of the first ring. All peers must have the same list."""

    genesis: Genesis


@dataclass(frozen=True, slots=True)
class Observer:
    """This peer never votes. It takes the first ring from other peers."""


@dataclass(frozen=True, slots=True)
class Agreed:
    """Coordination keeps the first ring, and the first writer wins. See `ProposeGenesis`."""


InitMode = Consensus | Seeded | Observer | Agreed


@dataclass(frozen=True, slots=True)
class FamilyOptions:
    """The range of one address family. The constructor raises ValueError if the range is too small,
    or if the default subnet is outside it."""

    universe: Prefix
    default_subnet: Prefix

    def __post_init__(self) -> None:
        if self.universe.size < MIN_RANGE_ADDRESSES:
            raise ValueError(
                f"range {self.universe} is too small: it has {self.universe.size} addresses,"
                f" at least {MIN_RANGE_ADDRESSES} are needed"
            )
        if not self.universe.contains(self.default_subnet):
            raise ValueError(
                f"default subnet {self.default_subnet} lies outside the range {self.universe}"
            )

    @property
    def family(self) -> Family:
        """The address family of the range."""
        return self.universe.family


@dataclass(frozen=True, slots=True)
class Options:
    """The options that stay the same while the process runs. The constructor raises ValueError for
    a wrong value."""

    name: PeerName
    # At least one entry. Each family has at most one, and IPv4 comes first.
    families: tuple[FamilyOptions, ...]
    init: InitMode
    nickname: str = ""
    # How long a released address stays quarantined, in seconds.
    quarantine_s: float = DEFAULT_QUARANTINE_S
    # Whether the machine has booted since this service allocated its last address.
    has_rebooted: bool = False
    # Allocations with a lower generation are older than the boot of the machine.
    boot_generation: int = 0
    # Whether the store may lack allocations: another machine with this name can write to it, too.
    may_lack_allocations: bool = False

    def __post_init__(self) -> None:
        families = [option.family for option in self.families]
        if not families or families != sorted(set(families)):
            raise ValueError("one range for each address family is needed, IPv4 first")
        if self.quarantine_s < 0:
            raise ValueError(f"quarantine of {self.quarantine_s} s is negative: give 0 or more")
