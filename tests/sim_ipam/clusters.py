"""Clusters that tests begin with, and what they ask of all peers at once."""

from __future__ import annotations

from tests.sim_ipam.call import Call
from tests.sim_ipam.world import World, peer_name
from weave_ipam.core.values.options import Seeded
from weave_ipam.core.values.results import Reclaimed
from weave_model.errors import Absent
from weave_model.prefix import Family, Prefix
from weave_model.ring import Genesis


def seeds(*numbers: int) -> Seeded:
    return Seeded(Genesis(tuple(peer_name(number) for number in numbers)))


def cluster(universe: str, *numbers: int, world: World | None = None) -> World:
    world = world or World(universe)
    for number in numbers:
        world.add(number, seeds(*numbers))
    world.run(1.0)
    return world


def conflicts(world: World, number: int) -> list[str]:
    allocator = world.peers[number].allocator
    assert allocator is not None
    return [str(c.address) for f in allocator.status().families for c in f.conflicting]


def everybody_agrees(world: World, *numbers: int) -> bool:
    return len({tuple(world.owners(number).items()) for number in numbers}) == 1


def why(world: World, number: int, call: Call) -> str:
    """The reason why a request waits."""
    allocator = world.peers[number].allocator
    assert allocator is not None
    return allocator.why_pending(call.request)


def dead(world: World, *numbers: int) -> None:
    """Ends the machines, and waits until the others notice."""
    for number in numbers:
        world.kill_node(number)
    world.run(2.0)


def removed(world: World, number: int, *victims: int) -> None:
    """One peer removes several dead ones at once."""
    calls = [world.reclaim(number, victim) for victim in victims]
    world.run(10.0)
    assert [type(call.outcome) for call in calls] == [Reclaimed] * len(calls)


def fill(world: World, number: int, count: int, name: str = "p") -> None:
    """Starts this number of pods, if they get an address."""
    for pod in range(count):
        world.allocate(number, f"{name}{number}-{pod}")
    world.run(20.0)


def twins(world: World) -> set[str]:
    """The addresses that two containers have."""
    held = [
        str(address)
        for peer in world.peers.values()
        for in_use in peer.containers.values()
        for address in in_use.addresses
    ]
    return {address for address in held if held.count(address) > 1}


def sixteen(*numbers: int, **options: object) -> World:
    """Four peers with equal shares of 16 addresses."""
    world = World("10.0.0.0/28", quarantine_s=0.0, **options)  # type: ignore[arg-type]
    world = cluster("10.0.0.0/28", *numbers, world=world)
    world.run(3.0)
    return world


def comes_to_rest(world: World, *up: int) -> None:
    """Repairs the mesh and starts these peers. Then they own all space, and no address is used
    twice.
    """
    world.heal()
    world.run(10.0)
    down = [number for number in world.peers if number not in up]
    for number in up:
        calls = {victim: world.reclaim(number, victim) for victim in down}
        world.run(20.0)
        down = [v for v in down if not isinstance(calls[v].outcome, Reclaimed | Absent)]
    assert not down
    world.run(120.0)
    assert twins(world) == set()
    assert everybody_agrees(world, *up)
    owners = world.owners(up[0])
    assert set(owners.values()) <= set(up)
    assert sum(Prefix.parse(block).size for block in owners) == 16


def grants_of(world: World, donor: int, receiver: int) -> set[str]:
    document = world.peers[donor].state.documents[Family.IPV4]
    return {str(grant.prefix) for grant in document.grants if grant.to == peer_name(receiver)}
