"""What the operations of one seed share: the cluster, the books, one source of chance, a log."""

from __future__ import annotations

from dataclasses import dataclass, field

from tests.sim_ipam.invariants import Books, Fate
from tests.sim_ipam.peer import Peer
from tests.sim_ipam.world import COPY, World
from weave_ipam.core.values.options import Agreed, InitMode, Observer
from weave_model.peer import PeerName
from weave_model.ring import FIRST


@dataclass(slots=True)
class Stage:
    """The cluster of one seed."""

    world: World
    books: Books
    # The way in which a node that joins later gets its ring.
    late: InitMode = field(default_factory=Observer)
    # Whether the seed is a newer one, with more kinds of operations.
    is_newer: bool = False
    # Whether nodes also lose their files behind a partition, and see the registrations.
    is_newest: bool = False
    # Whether the frequency of each operation depends on the seed, and copied disks may be old.
    is_swarm: bool = False
    # Whether a copy of a disk starts with a new boot id, and only a boot hides a loss of files.
    knows_boots: bool = False
    # Whether the seed is one from `SET_CLOCKS` on. The core then learns that a clock was set.
    is_current: bool = False
    # Whether Coordination may lose its records. Afterwards no node may start behind a partition.
    are_records_losable: bool = False
    # Whether Coordination has lost its records. From then on only the other peers know them.
    has_lost_records: bool = False
    # The time, name and details of each operation.
    notes: list[tuple[float, str, str]] = field(default_factory=list)
    # The number of operations by name and result.
    counts: dict[str, int] = field(default_factory=dict)

    @property
    def log(self) -> list[str]:
        """The operations with their times, one per line."""
        return [f"{now:10.3f} {what} {details}" for now, what, details in self.notes]

    def join(self, init: InitMode) -> None:
        """Adds a node."""
        number = 1 + max((number for number in self.world.peers if number < COPY), default=0)
        self.books.fates[number] = Fate()
        self.world.add(number, init)

    def any_staying(self) -> int | None:
        """A random node that runs and does not leave. None: there is none."""
        staying = self.staying()
        return self.world.rng.choice(staying) if staying else None

    def staying(self) -> list[int]:
        """All nodes that run and do not leave, without copies."""
        fates = self.books.fates
        return [n for n in self.books.up() if not (fates[n].left or fates[n].is_copy)]

    def any_caller(self) -> int | None:
        """A random node where a container may start, also a copy. None: there is none."""
        able = [number for number in self.books.up() if not self.books.fates[number].left]
        return self.world.rng.choice(able) if able else None

    @property
    def lacks_ring(self) -> bool:
        """Whether Coordination has lost the first ring of a family, and no peer has written it
        again.
        """
        geneses = self.world.coordination.geneses
        return (
            self.has_lost_records
            and isinstance(self.late, Agreed)
            and any(universe.family not in geneses for universe in self.world.universes)
        )

    def connect(self) -> None:
        """Repairs the mesh before a dead node starts again, as docs/recovery.md says after a loss
        of records.
        """
        if self.has_lost_records and not (self.is_newer and self.has_fences):
            self.world.heal()

    @property
    def has_fences(self) -> bool:
        """Whether Coordination has the fences of all removed peers, perhaps again."""
        coordination = self.world.coordination
        return all(map(coordination.has_fence, coordination.removed))

    @property
    def may_remove(self) -> bool:
        """Whether each peer is known to all running ones, or to Coordination. Earlier seeds demand
        the former.
        """
        coordination = self.world.coordination
        known = {*coordination.returns, *coordination.fences}
        if self.is_current and self._has_unknown_owner(known):
            return False
        return self.world.mesh.are_acquainted() or (
            self.is_newer and all(peer.name in known for peer in self.world.peers.values())
        )

    def _has_unknown_owner(self, registered: set[PeerName]) -> bool:
        """Whether Coordination has lost a peer with blocks, and a running peer has never heard of
        it. A peer can get blocks by a takeover, without any contact."""
        running = [self.world.peers[number] for number in self.books.up()]
        return any(
            any(document.blocks for document in peer.state.documents.values())
            and any(peer.name not in {other.name} | other.replica.heard_of for other in running)
            for peer in self.world.peers.values()
            if peer.name not in registered and not self._is_over(peer)
        )

    def _is_over(self, peer: Peer) -> bool:
        """Whether a fence has ended the life that wrote the documents of this peer."""
        removed = self.world.coordination.removed.get(peer.name, FIRST)
        return all(document.epoch < removed for document in peer.state.documents.values())

    @property
    def needs_registrations(self) -> bool:
        """Whether a takeover may run, and only Coordination tells its claimant of an owner."""
        return self.is_current and "remove" in self.counts and self._has_unknown_owner(set())

    def has_rings(self, number: int) -> bool:
        """Whether a node knows the ring of each family. Earlier seeds ask only for the first."""
        universes = self.world.universes[: None if self.is_current else 1]
        return all(self.world.owners(number, universe.family) for universe in universes)

    def count(self, what: str) -> None:
        """Counts an operation for the summary of many seeds."""
        self.counts[what] = self.counts.get(what, 0) + 1

    def note(self, what: str, details: str = "") -> None:
        """Adds a line to the log of this seed."""
        self.count(what)
        self.notes.append((self.world.now, what, details))
