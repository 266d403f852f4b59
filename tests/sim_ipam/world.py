"""A cluster of allocators in virtual time. Everything follows from the arguments: a seed
replays."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable
from dataclasses import replace

from tests.sim.scheduler import Scheduler
from tests.sim_ipam.call import Call, Outcome
from tests.sim_ipam.coordination import Coordination
from tests.sim_ipam.journal import Journal
from tests.sim_ipam.mesh import Mesh
from tests.sim_ipam.network import Links
from tests.sim_ipam.peer import Disk, Peer, Speed
from tests.sim_ipam.replica import copy_of
from weave_ipam.core.ring.view import View
from weave_ipam.core.values.options import FamilyOptions, InitMode, Options
from weave_ipam.core.values.results import Allocated, InUse
from weave_model.attachment import AttachmentKey, ContainerId, Workload
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix, format_address

# The number of a copied node is the number of the original plus this.
COPY = 1 << 16


def peer_name(number: int) -> PeerName:
    """The name of the peer with this number. Names sort by number. For a copy, this is its place in
    the mesh.
    """
    if number >= COPY:
        return copy_of(peer_name(number - COPY))
    return PeerName(bytes([2, 0, 0, 0, number // 256, number % 256]))


def peer_number(name: PeerName) -> int:
    """The number of the peer with this name."""
    return int.from_bytes(name[-2:], "big")


def pod(name: str) -> AttachmentKey:
    return AttachmentKey("weave", ContainerId(name), "eth0")


class World:
    """All peers, links and Coordination, and queries for tests."""

    def __init__(
        self,
        universe: str | Iterable[str] = "10.32.0.0/24",
        *,
        seed: int = 0,
        links: Links | None = None,
        speed: Speed | None = None,
        quarantine_s: float = 60.0,
        journal: Journal | None = None,
    ) -> None:
        self.rng = random.Random(seed)
        self.scheduler = Scheduler()
        self.links = links or Links()
        self.mesh = Mesh(self.scheduler, self._fork(), self.links)
        self.coordination = Coordination()
        self.peers: dict[int, Peer] = {}
        self.journal = journal
        self.speed = speed or Speed()
        self.quarantine_s = quarantine_s
        texts = [universe] if isinstance(universe, str) else list(universe)
        self.universes = tuple(Prefix.parse(text) for text in texts)

    @property
    def now(self) -> float:
        return self.scheduler.now

    def add(self, number: int, init: InitMode, universe: str | None = None) -> Peer:
        """Adds a node and starts its service."""
        universes = self.universes if universe is None else (Prefix.parse(universe),)
        options = Options(
            peer_name(number),
            tuple(FamilyOptions(one, one) for one in universes),
            init,
            f"node-{number}",
            self.quarantine_s,
        )
        peer = Peer(options, self.scheduler, self.mesh, self.coordination, self._fork(), self.speed)
        self._start(number, peer)
        return peer

    def copy(self, number: int, disk: Disk | None = None, *, has_booted: bool = False) -> int:
        """Starts another machine with a copy of this node's disk, or with an earlier copy. Returns
        the number of the machine. Without `has_booted` it shares the kernel of the original.
        """
        original = self.peers[number]
        copy = number + COPY
        peer = Peer(
            original.options,
            self.scheduler,
            self.mesh,
            self.coordination,
            self._fork(),
            self.speed,
            disk or original.disk(),
        )
        self._start(copy, peer, has_rebooted=has_booted)
        return copy

    def _start(self, number: int, peer: Peer, *, has_rebooted: bool = False) -> None:
        peer.journal = self.journal
        self.peers[number] = peer
        peer.start(has_rebooted=has_rebooted)

    def run(self, seconds: float = 0.0) -> None:
        """Lets virtual time pass. With 0, all actions that are due now happen."""
        self.scheduler.run_until(self.now + seconds)

    def settle(self, condition: Callable[[], bool], seconds: float = 120.0) -> bool:
        """Runs until the condition holds. Fails if that takes longer than the given time."""
        return condition() or self.scheduler.run_until(self.now + seconds, until=condition)

    # Callers

    def allocate(
        self, number: int, name: str, *, subnet: str | None = None, address: str | None = None
    ) -> Call:
        """Starts a container as soon as it has its address."""
        peer, key = self.peers[number], pod(name)
        subnets = (Prefix.parse(subnet),) if subnet else ()
        requested = (Prefix.parse(address),) if address else ()
        return peer.call(
            lambda a, r: a.allocate(r, key, Workload(), subnets, requested, peer.now),
            lambda outcome: self.started(peer, key, outcome),
        )

    def started(self, peer: Peer, key: AttachmentKey, outcome: Outcome) -> None:
        """Starts a container with a given address."""
        if isinstance(outcome, Allocated):
            peer.containers[key] = InUse(
                key, tuple(issued.address for issued in outcome.addresses), Workload()
            )

    def claim(self, number: int, name: str, *addresses: str) -> Call:
        peer, hosts = self.peers[number], tuple(Prefix.parse(address) for address in addresses)
        return peer.call(lambda a, r: a.claim(r, pod(name), Workload(), hosts, peer.now))

    def release(self, number: int, name: str) -> Call:
        """Ends the container, then releases its address."""
        peer = self.peers[number]
        peer.containers.pop(pod(name), None)
        return peer.call(lambda a, r: a.release(r, pod(name), 0, peer.now))

    def reclaim(self, number: int, victim: int) -> Call:
        peer = self.peers[number]
        return peer.call(lambda a, r: a.reclaim(r, peer_name(victim), peer.now))

    def leave(self, number: int) -> Call:
        peer = self.peers[number]
        return peer.call(lambda a, r: a.leave(r, peer.now))

    def prime(self, number: int) -> Call:
        peer = self.peers[number]
        return peer.call(lambda a, r: a.prime(r, peer.now))

    # Faults

    def partition(self, *groups: Iterable[int]) -> None:
        """Divides the mesh: peers of different groups do not reach each other. All others form one
        group.
        """
        self.links.group = {
            peer_name(number): index + 1 for index, group in enumerate(groups) for number in group
        }
        self.mesh.links_changed()

    def heal(self) -> None:
        self.links.group = {}
        self.mesh.links_changed()

    def kill_node(self, number: int) -> None:
        """Ends the machine with all its containers."""
        peer = self.peers[number]
        if peer.allocator is not None:
            peer.crash()
        peer.containers.clear()
        self.mesh.stop(peer.replica)

    def start_node(self, number: int) -> None:
        """Starts the machine again, with its disk."""
        self.mesh.start(self.peers[number].replica)
        self.peers[number].start(has_rebooted=True)

    def restart_with(self, number: int, init: InitMode) -> None:
        """Restarts the service with another way to the first ring."""
        peer = self.peers[number]
        peer.crash()
        peer.options = replace(peer.options, init=init)
        peer.start()

    def lose_files(self, number: int) -> None:
        """Kills the services of a node, and deletes all their files. Containers keep running."""
        peer = self.peers[number]
        peer.crash()
        peer.lose_state()
        self.mesh.stop(peer.replica)
        peer.replica.lose_state()

    def start_services(self, number: int) -> None:
        """Starts the services that `lose_files` killed."""
        self.mesh.start(self.peers[number].replica)
        self.peers[number].start()

    def discard(self, number: int) -> None:
        """Ends the machine and destroys its disk."""
        self.kill_node(number)
        peer = self.peers.pop(number)
        del self.mesh.replicas[peer.replica.place]
        self.coordination.watches[peer.name].remove(peer._records_changed)

    # Queries

    def owners(self, number: int, family: Family = Family.IPV4) -> dict[str, int]:
        """The ring as one peer sees it: the number of the owner by block."""
        allocator = self.peers[number].allocator
        view = allocator.ring(family) if allocator is not None else None
        if view is None:
            return {}
        return {str(block.prefix): peer_number(block.owner) for block in view.blocks}

    def view(self, number: int, family: Family) -> View | None:
        """The ring as one peer sees it, with generations."""
        allocator = self.peers[number].allocator
        return allocator._pools[family].ring.view if allocator is not None else None

    def status(self, number: int, family: Family = Family.IPV4) -> str:
        allocator = self.peers[number].allocator
        assert allocator is not None
        return next(f.status for f in allocator.status().families if f.universe.family is family)

    def awaits(self, number: int, other: int) -> bool:
        """Whether the status of a peer says that its claim waits for the other one."""
        allocator = self.peers[number].allocator
        assert allocator is not None
        troubles = [text for family in allocator.status().families for text in family.troubles]
        return any(str(peer_name(other)) in text and "to acknowledge" in text for text in troubles)

    def _fork(self) -> random.Random:
        return random.Random(self.rng.getrandbits(64))


def addresses_of(call: Call) -> list[str]:
    """The allocated address as text. Fails with the error of the request."""
    assert isinstance(call.outcome, Allocated), call.outcome
    return [
        format_address(issued.address.family, issued.address.address)
        for issued in call.outcome.addresses
    ]


def address_of(call: Call) -> str:
    """The single address of an allocation."""
    (address,) = addresses_of(call)
    return address
