"""Each node can write Coordination. No record takes the routes of running pods away."""

import pytest

from tests.sim_ipam.clusters import conflicts, dead, fill, removed, twins, why
from tests.sim_ipam.world import World, peer_name
from tests.tiers import all_at_night
from weave_ipam.core.values.documents import Fence
from weave_ipam.core.values.options import Agreed
from weave_model.errors import NotReady
from weave_model.prefix import Family, Prefix
from weave_model.ring import FIRST, Epoch, Genesis

pytestmark = pytest.mark.sim


def running(count):
    world = World(["10.0.0.0/26", "fd00::/122"])
    world.mesh.has_nodes = True
    for number in range(1, count + 1):
        world.add(number, Agreed())
    for number in world.peers:
        fill(world, number, 3)
    return world


def unrouted(world):
    """The addresses of pods that some running peer does not lead to their node."""
    return {
        str(address)
        for home in world.peers.values()
        for in_use in home.containers.values()
        for address in in_use.addresses
        for peer in world.peers.values()
        if peer.containers and peer.allocator and home.name not in next_hops(peer, address)
    }


def next_hops(peer, address):
    ring = peer.allocator._pools[address.family].ring.report.routed
    return [block.owner for block in ring.blocks if block.prefix.contains(address)]


def routes_stay(world, seconds):
    for _ in range(seconds * 4):
        world.run(0.25)
        assert unrouted(world) == set(), world.now


def routes_stay_through_restarts(world):
    routes_stay(world, 1)
    for peer in world.peers.values():
        if peer.allocator is not None:
            peer.crash()
            peer.start()
            routes_stay(world, 1)
    routes_stay(world, 60)


def falsify_ring(world, seeds):
    for family in world.coordination.geneses:
        world.coordination.geneses[family] = Genesis(tuple(map(peer_name, seeds)))
    world.coordination.changed()


def fence(world, victims, claimant):
    for number in victims:
        world.coordination.swap(Fence(peer_name(number), Epoch(5), peer_name(claimant)), FIRST)


@pytest.mark.parametrize("seeds", all_at_night(["9", "2", "12"], each_push=["2"]))
def test_false_first_ring_stops_only_new_pods_until_it_is_deleted(seeds):
    world = running(3)

    falsify_ring(world, [int(digit) for digit in seeds])
    world.add(4, Agreed())
    routes_stay_through_restarts(world)

    new = world.allocate(4, "new")
    world.run(1.0)
    assert "delete the key" in why(world, 4, new)
    world.coordination.lose_records()
    routes_stay(world, 60)
    assert len(world.peers[4].containers) == 1


@pytest.mark.parametrize("victims", [(2,), (1, 2, 3)])
@pytest.mark.parametrize("claimant", all_at_night([1, 9], each_push=[1]))
def test_peer_that_is_online_keeps_its_pods_after_a_false_fence(victims, claimant):
    world = running(3)

    fence(world, victims, claimant)

    routes_stay_through_restarts(world)
    assert claimant == 9 or [conflicts(world, number) for number in victims] == [[]] * len(victims)


def test_routes_stay_after_a_false_fence_while_a_dead_peer_delays_each_claim():
    world = running(3)
    dead(world, 3)

    fence(world, [2], 1)

    routes_stay_through_restarts(world)


def stop_agent(world, number, *, with_gossip=True):
    world.peers[number].crash()
    if with_gossip:
        world.mesh.stop(world.peers[number].replica)
    world.run(2.0)


@pytest.mark.parametrize("with_gossip", [True, False])
def test_node_whose_agent_is_down_keeps_its_addresses_after_a_false_fence(with_gossip):
    world = running(3)
    stop_agent(world, 3, with_gossip=with_gossip)

    fence(world, [1, 3], 2)

    routes_stay_through_restarts(world)
    fill(world, 2, 60, "q")
    assert twins(world) == set()
    assert world.awaits(1, 3)
    world.start_services(3)
    routes_stay(world, 60)


def test_removal_of_another_node_does_not_make_a_false_fence_count():
    world = running(4)
    dead(world, 4)
    stop_agent(world, 3)
    fence(world, [3], 2)

    world.reclaim(1, 4)

    routes_stay(world, 60)


@pytest.mark.parametrize("claimant", [1, 2, 9])
def test_node_with_a_false_fence_can_be_removed(claimant):
    world = running(3)
    dead(world, 3)
    fence(world, [3], claimant)

    world.reclaim(1, 3)
    world.run(120.0)

    assert claimant == 9 or set(world.owners(1).values()) == {1, 2}
    assert 3 not in world.owners(2).values()


def test_removals_on_two_nodes_end_if_one_dead_peer_has_no_block():
    world = running(3)
    world.add(4, Agreed())
    world.run(5.0)
    dead(world, 3, 4)
    first = world.reclaim(1, 3)
    world.run(10.0)

    second = world.reclaim(2, 4)
    world.run(120.0)

    assert None not in (first.outcome, second.outcome)


def test_node_that_was_off_learns_of_a_removal():
    world = running(4)
    dead(world, 3, 4)
    removal = world.reclaim(1, 4)
    world.run(10.0)

    world.start_node(3)
    world.run(20.0)

    assert removal.outcome is not None
    assert 4 not in world.owners(3).values()
    dead(world, 2)
    removed(world, 3, 2)


def add_alone(world, number):
    """A new node that reaches no peer, and knows that pods run on the first one."""
    world.partition([number])
    peer = world.add(number, Agreed())
    peer.allocator.expect_ring(dict.fromkeys(Family, ("node-1",)), peer.now)
    return peer


@pytest.mark.parametrize("fault", ["ring", "lost", "fences"])
def test_new_node_that_reaches_no_peer_waits_for_the_ring_of_running_pods(fault):
    world = running(2)
    for number in (1, 2):
        stop_agent(world, number)
    if fault == "ring":
        falsify_ring(world, [3])
    elif fault == "lost":
        world.coordination.lose_records()
    else:
        fence(world, [1, 2], 3)

    add_alone(world, 3)
    new = world.allocate(3, "new")
    world.run(120.0)

    assert new.outcome is None
    assert "pods run on node-1" in why(world, 3, new)
    for number in (1, 2):
        world.start_services(number)
    world.heal()
    routes_stay(world, 10)
    world.coordination.lose_records()
    routes_stay(world, 90)
    assert len(world.peers[3].containers) == 1
    assert twins(world) == set()


def test_new_node_that_waits_for_the_ring_removes_no_peer():
    world = running(2)
    add_alone(world, 3)
    world.run(5.0)

    removal = world.reclaim(3, 1)
    world.run(5.0)

    assert isinstance(removal.outcome, NotReady)
    assert world.coordination.fences == {}


def test_new_node_creates_a_ring_when_the_pods_are_gone():
    world = World("10.0.0.0/26")
    peer = add_alone(world, 1)
    fill(world, 1, 1)
    assert peer.containers == {}

    peer.allocator.expect_ring({}, peer.now)
    fill(world, 1, 1, "q")

    assert len(peer.containers) == 2


@pytest.mark.nightly
def test_routes_stay_when_all_records_are_false():
    world = running(3)

    falsify_ring(world, (3,))
    fence(world, [1, 2, 3], 2)
    world.coordination.returns = {peer_name(number): Epoch(77) for number in (1, 2, 9)}
    world.coordination.changed()

    routes_stay_through_restarts(world)


def test_node_of_a_former_installation_allocates_only_from_the_new_ring():
    world = running(2)
    dead(world, 1)
    world.discard(2)
    world.coordination.lose_records()
    world.add(3, Agreed())
    fill(world, 3, 40)

    world.partition([1])
    world.start_node(1)
    fill(world, 1, 10, "q")
    assert world.peers[1].containers == {}
    world.heal()
    world.run(60.0)

    assert len(world.peers[1].containers) == 10
    assert twins(world) == set()
    assert unrouted(world) == set()


def reinstalled(former, present, *, has_rebooted=True):
    """The nodes `former` have missed an uninstall, and `present` run the pods of a new install.

    Returns the world, and the first rings of the former install. Its nodes are still away.
    """
    world = World(["10.0.0.0/26", "fd00::/122"])
    world.mesh.has_nodes = True
    for number in former:
        world.add(number, Agreed())
    for number in former:
        fill(world, number, 1, "old")
    rings = dict(world.coordination.geneses)
    for number in former:
        if has_rebooted:
            dead(world, number)
        else:
            stop_agent(world, number)
            world.peers[number].containers.clear()
    world.coordination.lose_records()
    for number in present:
        world.add(number, Agreed())
    for number in present:
        fill(world, number, 3)
    return world, rings


def spoil_ring(world, fault, former_rings):
    if fault == "lost":
        world.coordination.geneses = {}
    elif fault == "false":
        falsify_ring(world, [9])
    elif fault == "former":
        world.coordination.geneses = dict(former_rings)
    world.coordination.changed()


def comes_back(world, number, *, has_rebooted):
    (world.start_node if has_rebooted else world.start_services)(number)


@pytest.mark.parametrize("has_rebooted", [True, False])
@pytest.mark.parametrize("fault", ["lost", "false", "former"])
def test_node_of_a_former_installation_takes_no_route_away_if_the_record_is_wrong(
    fault, has_rebooted
):
    world, rings = reinstalled([1, 2, 3], [4, 5], has_rebooted=has_rebooted)
    # Its seeds outnumber those of the present ring.
    world.discard(2)
    world.discard(3)

    spoil_ring(world, fault, rings)
    comes_back(world, 1, has_rebooted=has_rebooted)
    routes_stay(world, 2)
    fill(world, 1, 10)
    routes_stay_through_restarts(world)

    assert twins(world) == set()
    world.coordination.lose_records()
    routes_stay(world, 90)
    before = len(world.peers[1].containers)
    fill(world, 1, 3, "q")
    assert len(world.peers[1].containers) == before + 3
    assert unrouted(world) == twins(world) == set()


def test_lost_record_is_repaired_although_a_node_of_a_former_installation_boots():
    world, rings = reinstalled([1], [2])

    spoil_ring(world, "lost", rings)
    world.start_node(1)
    routes_stay(world, 60)

    fill(world, 1, 3)
    assert len(world.peers[1].containers) == 3
    assert unrouted(world) == twins(world) == set()


def test_booted_nodes_of_a_former_installation_join_a_smaller_cluster():
    world, _ = reinstalled([1, 2, 3], [4])

    for number in (1, 2, 3):
        world.start_node(number)
    routes_stay(world, 10)

    fill(world, 1, 3)
    assert len(world.peers[1].containers) == 3
    assert unrouted(world) == twins(world) == set()


@pytest.mark.parametrize("fault", ["none", "former"])
def test_two_rings_with_as_many_peers_keep_their_routes_and_allocate_nothing(fault):
    world, rings = reinstalled([1], [2], has_rebooted=False)

    spoil_ring(world, fault, rings)
    world.start_services(1)
    routes_stay_through_restarts(world)

    for number in (1, 2):
        call = world.allocate(number, f"new-{number}")
        world.run(5.0)
        assert "switch off the nodes" in why(world, number, call)
    dead(world, 1)
    world.coordination.lose_records()
    routes_stay(world, 60)
    world.start_node(1)
    fill(world, 1, 3)
    assert len(world.peers[1].containers) == 3
    assert unrouted(world) == twins(world) == set()


@pytest.mark.parametrize("fault", ["lost", "false"])
def test_ring_of_a_node_that_lost_its_state_takes_no_route_from_the_others(fault):
    """Without Kubernetes, such a node does not know that pods run on other nodes."""
    world = running(3)
    others = {
        str(address)
        for number in (1, 2)
        for in_use in world.peers[number].containers.values()
        for address in in_use.addresses
    }
    world.lose_files(3)
    world.partition([3])
    for number in (1, 2):
        world.coordination.cut(peer_name(number))
    spoil_ring(world, fault, {})
    world.start_services(3)
    world.run(120.0)

    for number in (1, 2):
        world.coordination.join(peer_name(number))
    world.heal()
    world.run(60.0)

    for address in map(Prefix.parse, others):
        assert next_hops(world.peers[1], address) == next_hops(world.peers[2], address)
        assert next_hops(world.peers[1], address) in ([peer_name(1)], [peer_name(2)])
    world.coordination.lose_records()
    world.run(120.0)
    assert unrouted(world) == twins(world) == set()


def outnumbered():
    world, rings = reinstalled([1, 2], [3])
    spoil_ring(world, "former", rings)
    for number in (1, 2):
        world.start_node(number)
    world.run(30.0)
    return world


@pytest.mark.xfail(strict=True, reason="the record and most peers name the former ring")
def test_pods_keep_their_routes_if_most_nodes_are_of_a_former_installation():
    assert unrouted(outnumbered()) == set()


def test_status_names_the_pods_that_a_former_ring_has_cut_off():
    world = outnumbered()

    assert unrouted(world) <= set(conflicts(world, 3))
