"""What must hold on a random cluster whatever happens, and the books that tell.

The rule is the strictest there is: no address is ever held by two live containers.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from tests.sim_ipam.broken import Broken
from tests.sim_ipam.call import Call
from tests.sim_ipam.world import World
from weave_model.attachment import AttachmentKey
from weave_model.prefix import Prefix


@dataclass(slots=True)
class Fate:
    """The state of a node."""

    dead: bool = False
    left: bool = False
    # The request to leave, if there was one.
    leaving: Call | None = None
    # A machine with a copy of another one's disk.
    is_copy: bool = False
    # The last time when its quarantines became unreliable, by a loss of state or a jump of the
    # clock.
    forgot_at: float = -1e9
    # The containers whose addresses must be released. Their callers repeat this until it is
    # confirmed.
    gone: set[AttachmentKey] = field(default_factory=set)


class Books:
    """Records which nodes live and which addresses were released. Each check raises Broken."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.fates: dict[int, Fate] = {}
        # By address: the time and the node of its release.
        self.released: dict[Prefix, tuple[float, int]] = {}

    def up(self) -> list[int]:
        """The numbers of all nodes that are not dead."""
        return [number for number, fate in self.fates.items() if not fate.dead]

    def owns(self, number: int) -> bool:
        """Whether a peer sees blocks of this node."""
        return any(
            number in self.world.owners(each, universe.family).values()
            for each in self.up()
            for universe in self.world.universes
        )

    def check_unique(self, number: int, key: AttachmentKey, address: Prefix) -> None:
        """Checks that no other container has the address that `key` just got on a node."""
        for other, peer in self.world.peers.items():
            for held, in_use in peer.containers.items():
                if address in in_use.addresses and (other, held) != (number, key):
                    raise Broken(
                        f"{address} was given to {key} at {number}, runs in {held} at {other}"
                    )

    def check_rested(self, number: int, address: Prefix) -> None:
        """Checks that the address was quarantined for the whole time before it was allocated
        again.
        """
        when, by = self.released.get(address, (-1e9, number))
        reliable = by == number and self.fates[by].forgot_at < when
        if reliable and self.world.now < when + self.world.quarantine_s - 0.001:
            raise Broken(f"{address} was released at {when} and given at {self.world.now}")

    def check_durability(self, number: int) -> None:
        """Checks that a node knows its running containers after a restart with its state."""
        peer = self.world.peers[number]
        assert peer.allocator is not None
        if peer.allocator.needs_adoption:
            # The node lost its state, and has not asked the kernel yet.
            return
        known = {a.key: a.addresses for a in peer.allocator.allocations()}
        for key, in_use in peer.containers.items():
            if known.get(key) != in_use.addresses:
                raise Broken(f"{number} forgot {in_use}: it knows {known.get(key)}")

    def check_left(self, number: int) -> None:
        """Checks that a request to leave has its answer, unless it lacks a receiver or a ring."""
        if not self.world.coordination.has_full_watch:
            return  # In earlier seeds a peer may never see the registration of its receiver.
        dead = [self.world.peers[each] for each, fate in self.fates.items() if fate.dead]
        if any(document.claim for peer in dead for document in peer.state.documents.values()):
            return  # A grant inside that claim waits until the dead peer is removed.
        call, allocator = self.fates[number].leaving, self.world.peers[number].allocator
        if call is not None and call.outcome is None and allocator is not None:
            reason = allocator.why_pending(call.request)
            if not reason.startswith(("waiting for a reachable peer", "waiting for the ring")):
                raise Broken(f"{number} never leaves: {reason}")

    def check_agreement(self) -> None:
        """Checks that all peers see the same ring, and that each address in use belongs to its
        node.
        """
        up = self.up()
        for family in {universe.family for universe in self.world.universes}:
            views = {number: self.world.owners(number, family) for number in up}
            if len({tuple(view.items()) for view in views.values()}) > 1:
                raise Broken(f"views differ: {views}")
        for number in up:
            allocator = self.world.peers[number].allocator
            assert allocator is not None
            for status in allocator.status().families:
                if status.conflicting:
                    raise Broken(f"{number} has conflicts: {status.conflicting}")

    def check_conservation(self) -> None:
        """Checks that every address has an owner. There it is free, used or quarantined."""
        up = self.up()
        for universe in self.world.universes:
            free = used = resting = 0
            for number in up:
                allocator = self.world.peers[number].allocator
                assert allocator is not None
                status = next(s for s in allocator.status().families if s.universe == universe)
                free += status.free
                used += status.active
                resting += status.quarantined
            running = sum(
                address.family is universe.family
                for number in up
                for in_use in self.world.peers[number].containers.values()
                for address in in_use.addresses
            )
            if not self.world.owners(up[0], universe.family) and not running:
                continue
            if used != running:
                raise Broken(f"{used} addresses are recorded as used, {running} run")
            if free + used + resting != universe.size:
                raise Broken(
                    f"{free} free + {used} used + {resting} resting are not {universe.size}:"
                    f" {self.world.owners(up[0], universe.family)}"
                )
