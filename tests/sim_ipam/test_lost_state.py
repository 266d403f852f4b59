"""Peers that have lost their state, and cannot know what they have granted."""

from __future__ import annotations

from functools import partial

import pytest

from tests.sim_ipam.clusters import cluster, comes_to_rest, dead, fill, seeds, sixteen, twins
from tests.sim_ipam.coordination import Coordination
from tests.sim_ipam.network import Links
from tests.sim_ipam.peer import Speed
from tests.sim_ipam.replica import Replica
from tests.sim_ipam.world import World, address_of, peer_name
from weave_ipam.core.pool.block_requests import ANSWER_S
from weave_ipam.core.steps.listening import HEAR_S
from weave_ipam.core.values.documents import Fence, PublishedValue
from weave_ipam.core.values.options import Agreed, InitMode
from weave_ipam.core.values.results import Allocated
from weave_model.prefix import Family, Prefix
from weave_model.ring import FIRST, Epoch

pytestmark = pytest.mark.sim

# An address in the share of peer 2, if there are three seeds.
GRANTED = "10.0.0.11"


def granted_behind_partition() -> World:
    """Peer 2 grants an address to a pod of peer 3. Peer 1 has only the older document of peer 2."""
    world = sixteen(1, 2, 3)
    fill(world, 2, 1)
    world.partition([1])
    world.run(2.0)
    call = world.allocate(3, "receiver", address=GRANTED)
    world.run(2.0)
    assert address_of(call) == GRANTED
    return world


def troubles(world: World, number: int) -> str:
    allocator = world.peers[number].allocator
    assert allocator is not None
    return " ".join(allocator.status().families[0].troubles)


def unrouted(world: World, observer: int, number: int) -> list[str]:
    """The addresses of a peer's pods for which the observer has another owner, or none."""
    view = world.view(observer, Family.IPV4)
    assert view is not None
    used = [pod.addresses[0] for pod in world.peers[number].containers.values()]
    assert used
    return [str(each) for each in used if view.owner_of(each.address) != peer_name(number)]


def restart_without_state(world: World, number: int) -> None:
    peer = world.peers[number]
    peer.crash()
    peer.lose_state()
    peer.start()


def test_old_document_gives_no_address_that_an_unreachable_peer_got() -> None:
    world = granted_behind_partition()

    world.lose_files(2)
    world.partition([3])
    world.start_services(2)
    fill(world, 2, 16, "q")

    assert twins(world) == set()
    assert "1 IPs without an owner are unused: waiting for" in troubles(world, 2)
    assert "node-3" in troubles(world, 2)
    comes_to_rest(world, 1, 2, 3)


def test_old_document_gives_no_address_that_a_removed_peer_still_uses() -> None:
    world = granted_behind_partition()
    world.reclaim(1, 3)
    world.run(5.0)

    world.lose_files(2)
    world.partition([3])
    world.start_services(2)
    world.run(0.5)
    world.heal()
    fill(world, 2, 16, "q")

    assert twins(world) == set()
    comes_to_rest(world, 1, 2, 3)


@pytest.mark.parametrize("init", [seeds(1), Agreed()])
@pytest.mark.usefixtures("without_holdings")
def test_only_seed_without_files_and_without_contact_gives_no_address(init: InitMode) -> None:
    """Only the registration in Coordination tells it that there is another peer."""
    world = World("10.0.0.0/28", quarantine_s=0.0)
    world.add(1, init)
    fill(world, 1, 1)
    world.add(2, init)
    fill(world, 2, 8)

    world.lose_files(1)
    world.partition([1])
    world.start_services(1)
    fill(world, 1, 16, "q")
    world.run(100.0)

    assert len(world.peers[1].containers) == 1
    comes_to_rest(world, 1, 2)


def test_other_peers_have_a_route_to_each_pod_at_all_times() -> None:
    world = sixteen(1, 2, 3, links=Links(delay_s=0.01), speed=Speed(0.01, 0.05, 0.1))
    fill(world, 2, 3)
    before = world.owners(1)

    restart_without_state(world, 2)
    lost = []
    for _ in range(1000):
        world.run(0.01)
        lost += unrouted(world, 1, 2)

    assert lost == []
    assert world.owners(1) == before


def test_peer_asks_for_other_blocks_while_a_dead_peer_delays_its_claim() -> None:
    world = sixteen(1, 2, 3)
    fill(world, 2, 1)
    dead(world, 3)

    restart_without_state(world, 2)
    call = world.allocate(2, "new")
    world.run(3.0)

    assert isinstance(call.outcome, Allocated)
    assert Prefix.parse("10.0.0.0/29").contains(Prefix.parse(address_of(call)))


def test_request_that_overtakes_the_document_of_a_new_life_gets_its_block_at_once(monkeypatch):
    """Without a shared Coordination, only that document tells the donor of the new life."""
    world = World("10.0.0.0/28", quarantine_s=0.0)
    for number in (1, 2):
        world.add(number, seeds(1, 2)).use(Coordination())
    fill(world, 2, 1)
    publish = world.mesh.publish
    monkeypatch.setattr(world.mesh, "publish", partial(world.scheduler.after, 0.1, publish))

    restart_without_state(world, 2)
    call = world.allocate(2, "new")
    world.run(HEAR_S + ANSWER_S / 2)

    assert isinstance(call.outcome, Allocated)
    assert Prefix.parse("10.0.0.0/29").contains(Prefix.parse(address_of(call)))


@pytest.mark.parametrize("crash_after_ms", range(0, 3600, 120))
def test_crash_during_the_recovery_gives_no_address_twice(crash_after_ms: int) -> None:
    world = granted_behind_partition()
    world.speed.commit_s = world.speed.coordination_s = 0.2
    world.lose_files(2)
    world.partition([3])
    world.start_services(2)
    world.run(crash_after_ms / 1000)

    world.peers[2].crash()
    world.peers[2].start()
    fill(world, 2, 16, "q")

    assert twins(world) == set()


def test_pods_keep_their_routes_after_a_late_first_contact_while_a_peer_is_dead() -> None:
    world = sixteen(1, 2)
    world.add(3, seeds(1, 2))
    fill(world, 3, 2)
    dead(world, 2)

    world.lose_files(3)
    world.partition([3])
    world.start_services(3)
    world.run(10.0)
    world.heal()
    world.run(10.0)

    assert unrouted(world, 1, 3) == []


def test_ring_has_the_same_blocks_after_all_peers_have_lost_their_state() -> None:
    peers = range(1, 7)
    world = cluster("10.0.0.0/22", *peers)
    for number in peers:
        fill(world, number, 20)
        for pod in range(0, 20, 2):
            world.release(number, f"p{number}-{pod}")
    before = world.owners(1)

    for number in peers:
        restart_without_state(world, number)
    world.run(10.0)

    assert world.owners(1) == before
    world.run(120.0)
    assert world.coordination.fences == {}


def test_pods_have_routes_soon_after_all_files_and_records_are_lost() -> None:
    world = World("10.0.0.0/26", quarantine_s=0.0)
    for number in (1, 2, 3):
        world.add(number, Agreed())
        fill(world, number, 3)

    for number in (1, 2, 3):
        world.lose_files(number)
    world.coordination.lose_records()
    for number in (1, 2, 3):
        world.start_services(number)
    world.run(15.0)

    assert [unrouted(world, 1, number) for number in (1, 2, 3)] == [[], [], []]


def test_claim_waits_for_a_peer_whose_next_life_has_written_only_in_the_other_family(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = World(["10.0.0.0/28", "fd00::/124"], quarantine_s=0.0)
    for number in (1, 2):
        world.add(number, seeds(1, 2)).use(Coordination())
    fill(world, 2, 2)
    publish = world.mesh.publish

    def lose_ipv6(replica: Replica, topic: str, key: str, value: PublishedValue) -> None:
        if replica.name != peer_name(2) or key != "6":
            publish(replica, topic, key, value)

    monkeypatch.setattr(world.mesh, "publish", lose_ipv6)
    restart_without_state(world, 2)
    world.run(1.5)
    world.partition([2])
    world.run(100.0)

    assert world.peers[2].state.documents[Family.IPV6].epoch == 1
    assert world.owners(1, Family.IPV6) == {"fd00::/125": 1}


def test_peer_without_blocks_keeps_the_first_ring_when_coordination_loses_it() -> None:
    world = World("10.0.0.0/28", quarantine_s=0.0)
    world.add(1, Agreed())
    fill(world, 1, 4)
    world.partition([1])
    world.add(2, Agreed())
    fill(world, 2, 1)
    world.peers[2].crash()
    world.coordination.lose_records()
    world.coordination.cut(peer_name(1))

    world.peers[2].start()
    fill(world, 2, 4, "q")

    assert twins(world) == set()
    assert world.owners(2) == {"10.0.0.0/28": 1}


def test_peer_reads_the_fence_of_an_unreachable_claimant() -> None:
    """No document names the removal of the claimant, and its claim covers the unowned space."""
    world = sixteen(1, 2, 3, 4)
    fill(world, 4, 1)
    dead(world, 4)
    world.reclaim(3, 4)
    world.run(0.5)
    dead(world, 3)

    world.coordination.swap(Fence(peer_name(3), Epoch(1), peer_name(4)), FIRST)
    world.run(120.0)

    assert set(world.owners(1).values()) <= {1, 2}
    assert sum(Prefix.parse(block).size for block in world.owners(1)) == 16
