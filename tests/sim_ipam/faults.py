"""What goes wrong on a random cluster."""

from __future__ import annotations

from tests.sim_ipam.callers import Callers
from tests.sim_ipam.stage import Stage
from tests.sim_ipam.world import peer_name
from weave_ipam.core.steps.listening import SEARCH_S
from weave_ipam.core.values.documents import TOPIC_RING
from weave_model.ring import FIRST


class Faults:
    """Faults of nodes. Each operation selects its nodes at random."""

    def __init__(self, stage: Stage, callers: Callers) -> None:
        self._stage = stage
        self._world = stage.world
        self._books = stage.books
        self._callers = callers

    def restart(self, *, lose_state: bool = False) -> None:
        number = self._stage.any_staying()
        if number is None or (lose_state and self._has_last_sign_of_loss(number)):
            return
        self._stage.note("restart", f"{number} lose_state={lose_state}")
        peer = self._world.peers[number]
        self.crash(number)
        if lose_state:
            peer.lose_state()
            self._books.fates[number].forgot_at = self._world.now
        self._pause(number)
        needs_others = self._needs_others(number)
        if needs_others:
            self._world.heal()
        peer.start()
        if needs_others:
            self._world.settle(lambda: self._stage.has_rings(number), 10.0)
        if not lose_state:
            self._books.check_durability(number)

    def _has_last_sign_of_loss(self, number: int) -> bool:
        """Whether only the store of ipam shows that this node has lost its files. A real node also
        has an address of its own, until it reboots (see `restart_without_files`)."""
        peer = self._world.peers[number]
        is_recovering = peer.state.name is None and peer.state.generation > 1
        has_document = any(each[:2] == (TOPIC_RING, peer.name) for each in peer.replica.documents)
        has_later_life = self._world.coordination.returns.get(peer.name, FIRST) > FIRST
        has_other_sign = bool(peer.containers) or has_document or has_later_life
        return self._stage.knows_boots and is_recovering and not has_other_sign

    def _needs_others(self, number: int) -> bool:
        """A node that knows no ring and no peer must start like a new node (`Operators.join`)."""
        peer = self._world.peers[number]
        is_new = not (peer.state.documents or peer.state.geneses or peer.replica.heard_of)
        return is_new and self._stage.lacks_ring

    def restart_without_state(self) -> None:
        self.restart(lose_state=True)

    def restart_without_files(self) -> None:
        """All files of a node are deleted while its containers run. If Coordination may lose its
        records, the others must reach the node, and send back its documents.

        A real node has an address of its own, from which ipam sees that the node has run before.
        Here a container must stand for it.
        """
        number = self._stage.any_staying()
        if number is None or not self._stage.has_rings(number):
            return
        is_cut_off = peer_name(number) in self._world.coordination.cut_off
        if is_cut_off or not self._world.peers[number].containers:
            return
        replica = self._world.peers[number].replica
        needs_others = self._stage.are_records_losable or not self._stage.is_newest
        if needs_others:
            self._world.heal()
            if not self._world.mesh.has_spread(replica, TOPIC_RING):
                return
        self._stage.note("delete files", f"{number}")
        self.crash(number)
        self._world.lose_files(number)
        self._books.fates[number].forgot_at = self._world.now
        self._pause(number)
        if needs_others:
            self._world.heal()
        self._world.start_services(number)
        self._callers.rush()
        peer = self._world.peers[number]
        if not needs_others and self._world.rng.random() < 0.5:
            self._world.run(5.0)
            self._world.heal()
        self._world.settle(lambda: peer.state.name is not None, SEARCH_S + 10.0)

    def _pause(self, number: int) -> None:
        """Lets time pass while the services of a node are down. If the node was just removed by
        mistake, they start at once. Otherwise it is a machine that runs without Coordination.
        """
        pause = self._world.rng.choice((0.0, 0.1, 3.0))
        if self.knows_its_removal(number) and not self._is_being_removed(number):
            self._world.run(pause)

    def partition(self) -> None:
        groups: list[list[int]] = [[], []]
        for number in self._world.peers:
            self._world.rng.choice(groups).append(number)
        self._stage.note("partition", f"{groups}")
        self._world.partition(*groups)

    def heal(self) -> None:
        self._stage.note("heal")
        self._world.heal()

    def kill(self) -> None:
        """A node dies. The others notice it now or later."""
        number = self._stage.any_staying()
        if number is None or len(self._stage.staying()) < 2:
            return
        self.die(number)

    def die(self, number: int) -> None:
        """Ends this machine."""
        self._stage.note("kill", f"{number}")
        self.crash(number)
        self._world.kill_node(number)
        fate = self._books.fates[number]
        fate.dead = True
        fate.gone.clear()

    def revive(self) -> None:
        """A dead node comes back with its disk. It may have been removed."""
        dead = [
            number
            for number, fate in self._books.fates.items()
            # Without the records, a removed node must not start with its old disk.
            if fate.dead and (not self._stage.has_lost_records or self._can_know(number))
        ]
        if not dead:
            return
        number = self._world.rng.choice(dead)
        self._stage.note("revive", f"{number}")
        self._stage.connect()
        fate = self._books.fates[number]
        fate.dead = False
        # Its pods did not survive. The runtime releases all their addresses.
        fate.gone = set(self._world.peers[number].state.allocations)
        needs_others = self._needs_others(number)
        if needs_others:
            self._world.heal()
        self._world.start_node(number)
        self._books.check_durability(number)
        if needs_others:
            self._world.settle(lambda: self._stage.has_rings(number), 10.0)
        if self._stage.is_newer:
            self._callers.start_some_again(number)
            self._callers.rush()

    def jump(self) -> None:
        number = self._stage.any_staying()
        if number is None:
            return
        peer = self._world.peers[number]
        jump = self._world.rng.choice((-3600.0, -10.0, 10.0, 3600.0))
        self._stage.note("clock", f"{number} {jump}")
        peer.clock_offset += jump
        if self._stage.is_current and peer.allocator is not None:
            peer.allocator.clock_set(jump)
        if jump > 0:
            self._books.fates[number].forgot_at = self._world.now
        peer.tick()

    def cut_coordination(self) -> None:
        number = self._stage.any_staying()
        if number is not None:
            self.toggle_coordination(number)

    def toggle_coordination(self, number: int) -> None:
        """Cuts a node off from Coordination, or connects it again."""
        self._stage.note("coordination", f"{number}")
        name, coordination = peer_name(number), self._world.coordination
        if name in coordination.cut_off:
            coordination.join(name)
        elif self._stage.is_newer and not self._is_registered(number):
            return  # Coordination has lost its registration, and only this node can write it again.
        elif self.knows_its_removal(number) and not self._is_being_removed(number):
            # A machine that runs without Coordination must not be removed (docs/recovery.md).
            coordination.cut(name)

    def _is_registered(self, number: int) -> bool:
        """Restored records may have only an earlier life. Earlier seeds do not ask for that."""
        found = self._world.coordination.returns.get(peer_name(number))
        documents = self._world.peers[number].state.documents.values()
        return found is not None and not (
            self._stage.is_current and any(document.epoch > found for document in documents)
        )

    def knows_its_removal(self, number: int) -> bool:
        """Whether the node was never removed, or has begun its next life since."""
        removed = self._world.coordination.removed.get(peer_name(number), FIRST)
        documents = self._world.peers[number].state.documents.values()
        lives = [document.epoch for document in documents]
        return removed == FIRST or max(lives, default=FIRST) >= removed

    def _can_know(self, number: int) -> bool:
        """Whether the node knows its removal, or finds its fence when it starts."""
        has_fence = self._world.coordination.has_fence(peer_name(number))
        return self.knows_its_removal(number) or (self._stage.is_newer and has_fence)

    def _is_being_removed(self, number: int) -> bool:
        """Whether a peer is about to write the fence of this node."""
        allocators = [peer.allocator for peer in self._world.peers.values()]
        return any(
            peer_name(number) in allocator._takeovers.removals._fencing
            for allocator in allocators
            if allocator is not None
        )

    def crash(self, number: int) -> None:
        """Kills the service. Waiting callers get an error, and release what they may have got."""
        peer = self._world.peers[number]
        peer.crash()
        for key in peer.state.allocations:
            if key not in peer.containers:
                self._books.fates[number].gone.add(key)
