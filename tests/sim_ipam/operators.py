"""What operators of a random cluster do, mistakes included.

They keep the rules of docs/recovery.md. `chaos` lists the histories that they leave out.
"""

from __future__ import annotations

from tests.sim_ipam.callers import Callers
from tests.sim_ipam.coordination import Copy
from tests.sim_ipam.faults import Faults
from tests.sim_ipam.invariants import Fate
from tests.sim_ipam.peer import Disk
from tests.sim_ipam.stage import Stage
from tests.sim_ipam.world import COPY, peer_name
from weave_ipam.core.values.documents import TOPIC_RING
from weave_ipam.core.values.options import Observer


class Operators:
    """Actions of operators. Each selects its nodes at random."""

    def __init__(self, stage: Stage, callers: Callers, faults: Faults) -> None:
        self._stage = stage
        self._world = stage.world
        self._books = stage.books
        self._callers = callers
        self._faults = faults
        self._backup: Copy | None = None
        # Earlier copies of disks, by the number of their node.
        self._disks: dict[int, Disk] = {}

    def remove(self) -> None:
        """One or two peers remove a dead peer at the same time."""
        dead = [number for number, fate in self._books.fates.items() if fate.dead]
        if dead:
            self._remove(self._world.rng.choice(dead))

    def remove_all(self) -> None:
        """Each dead node is removed at once, by any peer. These peers claim the space of each
        other's victims.
        """
        dead = [number for number, fate in self._books.fates.items() if fate.dead]
        for victim in dead:
            self._remove(victim)

    def remove_by_mistake(self) -> None:
        """Removes a peer whose machine runs, but which the mesh does not reach."""
        number = self._stage.any_staying()
        if number is not None and peer_name(number) not in self._world.coordination.cut_off:
            self._remove(number)

    def remove_while_it_gives(self) -> None:
        """A node grants a block, and is removed before all others can have seen the grant."""
        if (trade := self._any_trade()) is None:
            return
        rng, (receiver, block, donor) = self._world.rng, trade
        self._callers.ask_within(receiver, block)
        self._world.run(rng.choice((0.0, 0.01, 0.1, 0.4)))
        if rng.random() < 0.5:
            self._faults.die(donor)
        else:
            self._stage.note("cut", f"{donor}")
            self._world.partition([donor])
        self._world.run(rng.choice((0.0, 0.2, 2.0)))
        if peer_name(donor) not in self._world.coordination.cut_off:
            self._remove(donor)

    def remove_beside_a_silent_peer(self) -> None:
        """Two nodes move a block behind a partition. The donor dies and is removed, and pods start
        on both sides. The receiver may reach Coordination only after that."""
        if (trade := self._any_trade()) is None:
            return
        rng, (receiver, block, donor) = self._world.rng, trade
        self._stage.note("silence", f"{receiver} with {donor}")
        self._world.partition([receiver, donor])
        self._world.run(2.0)
        if rng.random() < 0.5:
            self._faults.toggle_coordination(receiver)
        self._callers.ask_within(receiver, block)
        self._world.run(rng.choice((0.0, 0.1, 0.4, 2.0)))
        self._faults.die(donor)
        self._world.run(2.0)
        self._remove(donor)
        self._world.run(rng.choice((1.0, 5.0)))
        self._callers.rush()
        self._world.run(0.5)
        self._world.coordination.join(peer_name(receiver))
        self._callers.rush()

    def _any_trade(self) -> tuple[int, str, int] | None:
        """Returns a receiver, a block and its owner, if a third node runs, too."""
        receiver = self._stage.any_staying()
        owners = self._world.owners(receiver) if receiver is not None else {}
        asked = [
            (block, owner)
            for block, owner in owners.items()
            if owner != receiver and owner in self._stage.staying()
        ]
        if receiver is None or not asked or len(self._stage.staying()) < 3:
            return None
        return receiver, *self._world.rng.choice(asked)

    def strip_holdings(self) -> None:
        """A node of 0.4.0 starts."""
        self._stage.note("strip holdings")
        self._world.coordination.strip_holdings()

    def remove_awaited(self, dead: list[int], calm_s: float) -> None:
        """Removes a dead peer on each node whose status waits for it.

        After a loss of its fence, the other nodes may not know this peer any more.
        """
        for number in self._books.up():
            awaited = [victim for victim in dead if self._world.awaits(number, victim)]
            for victim in awaited:
                self._stage.note("remove", f"{victim} by {number}")
                self._world.reclaim(number, victim)
            if awaited:
                self._world.run(calm_s)

    def _remove(self, victim: int) -> None:
        alive = [number for number in self._books.up() if number != victim]
        if not alive or not self._stage.may_remove:
            return
        for number in self._world.rng.sample(alive, min(len(alive), self._world.rng.randint(1, 2))):
            self._stage.note("remove", f"{victim} by {number}")
            self._world.reclaim(number, victim)

    def join(self) -> None:
        """Starts a new node, also where it does not reach some of the others.

        While Coordination lacks the first ring, the node gets it from the others.
        """
        number = 1 + max(number for number in self._world.peers if number < COPY)
        if number > 8:
            return
        self._stage.note("join", f"{number}")
        if self._stage.lacks_ring:
            self._world.heal()
        self._stage.join(self._stage.late)
        if self._stage.lacks_ring:
            self._world.settle(lambda: self._stage.has_rings(number), 10.0)

    def leave(self) -> None:
        number = self._stage.any_staying()
        if number is None or len(self._stage.staying()) < 2:
            return
        if self._stage.is_swarm and isinstance(self._stage.late, Observer) and self._lacks_ring():
            return  # Observers cannot create a ring after the last voter has left.
        self._stage.note("leave", f"{number}")
        peer = self._world.peers[number]
        self._books.fates[number].left = True
        for key in list(peer.containers):
            self._callers.stop(number, key)
        self._books.fates[number].leaving = self._world.leave(number)

    def _lacks_ring(self) -> bool:
        """Whether a running node has no ring of a family."""
        families = [universe.family for universe in self._world.universes]
        return any(self._world.view(n, f) is None for n in self._stage.staying() for f in families)

    def copy_disk(self) -> None:
        """Starts a copy of a machine, where the others can notice that it is one. Its disk may be
        from an earlier time."""
        number = self._stage.any_staying()
        if number is None or number + COPY in self._world.peers:
            return
        disk = self._world.peers[number].disk()
        if self._stage.is_swarm and self._world.rng.random() < 0.5:
            disk, self._disks[number] = self._disks.get(number, disk), disk
        known = disk.replica.heard_of
        if not any(peer_name(other) in known for other in self._books.up()):
            return  # A copy of a peer that knows no running one has no peer that could notice it.
        self._stage.note("copy", f"{number}")
        self._world.heal()
        copy = self._world.copy(number, disk, has_booted=self._stage.knows_boots)
        # Its pods did not survive. The runtime releases all their addresses.
        gone = set(self._world.peers[copy].state.allocations)
        self._books.fates[copy] = Fate(gone=gone, is_copy=True)
        if self._stage.is_newer:
            self._callers.start_some_again(copy)
        # Both machines run until the others tell them of each other.
        self._callers.rush()
        self._world.run(2.0)
        self._world.scheduler.after(60.0 * self._world.rng.random(), self.stop_copy, copy)

    def stop_copy(self, copy: int) -> None:
        """Stops the copy and empties its disk, as docs/recovery.md says."""
        if copy in self._world.peers:
            self._stage.note("stop copy", f"{copy - COPY}")
            self._world.discard(copy)
            del self._books.fates[copy]

    def lose_records(self) -> None:
        """Coordination is deleted."""
        if not self._may_lose_records:
            return
        self._stage.note("lose records")
        self._stage.has_lost_records = True
        self._world.coordination.lose_records()

    def restore_records(self) -> None:
        """Makes a backup of Coordination, or restores the last one."""
        if not self._may_lose_records:
            return
        if self._backup is None:
            self._backup = self._world.coordination.copy()
            return
        if self._hides_a_record(self._backup):
            return
        self._stage.note("restore records")
        self._stage.has_lost_records = True
        self._world.coordination.restore(self._backup)
        self._backup = None

    def _hides_a_record(self, backup: Copy) -> bool:
        """Whether a backup has holdings of a node whose newest documents a running one lacks."""
        peers, recorded = self._world.peers, {name for name, _ in backup.holdings}
        return any(
            peers[number].replica.accepts(document, stored)
            for peer in peers.values()
            for document, stored in peer.replica.documents.items()
            if document[:2] == (TOPIC_RING, peer.name) and peer.name in recorded
            for number in self._books.up()
        )

    @property
    def _may_lose_records(self) -> bool:
        stage = self._stage
        if not stage.are_records_losable or not all(map(stage.has_rings, self._books.up())):
            return False
        return not (self._is_one_cut_off or stage.needs_registrations)

    @property
    def _is_one_cut_off(self) -> bool:
        """Whether a node does not reach Coordination, so that it could not register again. Or a
        removed node runs, and has not read its fence yet."""
        is_unaware = not all(map(self._faults.knows_its_removal, self._books.up()))
        return (self._stage.is_newer and bool(self._world.coordination.cut_off)) or (
            self._stage.is_newest and is_unaware
        )
