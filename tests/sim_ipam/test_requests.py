"""What callers may ask for besides any address, and what they are told: subnets, claims, status."""

from __future__ import annotations

import pytest

from tests.sim_ipam.clusters import cluster, conflicts, seeds, why
from tests.sim_ipam.network import Links
from tests.sim_ipam.world import World, address_of, addresses_of, peer_name, pod
from weave_ipam.core.values.options import Consensus, Observer
from weave_ipam.core.values.results import Claimed
from weave_model.errors import Conflict, Invalid
from weave_model.prefix import Family, Prefix
from weave_model.ring import Block, Genesis, RingDocument

pytestmark = pytest.mark.sim


def test_subnet_is_used_except_for_its_first_and_last_address() -> None:
    """The subnet belongs to the other peer, so this one asks for a block in it."""
    world = cluster("10.0.0.0/24", 1, 2)

    calls = [world.allocate(1, f"a{number}", subnet="10.0.0.248/29") for number in range(7)]
    world.run(10.0)

    assert sorted(map(address_of, calls[:6])) == [f"10.0.0.{number}" for number in range(249, 255)]
    assert str(calls[-1].outcome).startswith("no free address is left in 10.0.0.248/29")


def test_a_subnet_outside_the_range_is_refused_with_both() -> None:
    world = cluster("10.0.0.0/24", 1)

    call = world.allocate(1, "a", subnet="10.9.0.0/24")
    world.run()

    assert isinstance(call.outcome, Invalid)
    assert "10.9.0.0/24" in str(call.outcome)
    assert "10.0.0.0/24" in str(call.outcome)


def test_attachment_keeps_its_address_when_it_asks_for_another_subnet() -> None:
    world = cluster("10.0.0.0/24", 1)
    world.allocate(1, "a", subnet="10.0.0.0/28")
    world.run()

    other = world.allocate(1, "a", subnet="10.0.0.64/28")
    world.run()

    assert isinstance(other.outcome, Conflict)
    assert "already has 10.0.0.1/32" in str(other.outcome)


def test_claim_is_idempotent_and_names_another_holder() -> None:
    world = cluster("10.0.0.0/24", 1)
    calls = [world.claim(1, name, "10.0.0.7") for name in ("a", "a", "b")]
    world.run()

    assert [type(call.outcome) for call in calls] == [Claimed, Claimed, Conflict]
    assert str(calls[2].outcome) == f"address 10.0.0.7 is already owned by {pod('a')}"


def test_claim_waits_for_an_unreachable_owner_and_names_it() -> None:
    world = cluster("10.0.0.0/24", 1, 2)
    world.kill_node(2)
    world.run(1.0)

    call = world.claim(1, "a", "10.0.0.200")
    world.run(60.0)
    assert not call.is_answered
    assert why(world, 1, call).startswith(f"waiting for address 10.0.0.200 from {peer_name(2)}")

    world.reclaim(1, 2)
    world.run(10.0)
    assert isinstance(call.outcome, Claimed)


def test_defect_5_nothing_is_allocated_from_a_lost_block() -> None:
    """Weave Net removed the block from the ring, but not from its free addresses, and crashed."""
    world = cluster("10.0.0.0/27", 1, 2, 3)
    world.peers[3].crash()
    lost = Prefix.parse("10.0.0.16/30")
    genesis = Genesis(tuple(map(peer_name, (1, 2, 3))))
    rival = RingDocument(Prefix.parse("10.0.0.0/27"), genesis, (Block(lost, 1),))
    world.mesh.publish(world.peers[3].replica, "ring", "4", rival)
    world.run(5.0)

    calls = [world.allocate(2, f"a{number}", subnet="10.0.0.16/29") for number in range(2)]
    world.run(5.0)

    assert sorted(map(address_of, calls)) == ["10.0.0.20", "10.0.0.21"]
    assert not conflicts(world, 2)


def test_status_has_the_words_and_order_of_weave_net() -> None:
    world = World("10.0.0.0/29")
    world.add(1, Consensus(3))
    assert world.status(1) == "idle"

    call = world.allocate(1, "a")
    world.run(1.0)
    assert world.status(1) == "awaiting consensus (quorum: 2, known: 1)"
    assert why(world, 1, call) == "awaiting consensus (quorum: 2, known: 1)"

    world.add(2, Consensus(3))
    world.settle(lambda: call.is_answered)
    assert world.status(1) == "ready"

    world.kill_node(2)
    for number in range(8):
        world.allocate(1, f"b{number}")
    world.run(5.0)
    assert world.status(1) == "waiting for IP(s) to become available"


def test_a_peer_is_ready_while_a_request_waits_for_space_of_peers_out_of_reach() -> None:
    world = cluster("10.0.0.0/29", 1, 2)
    world.kill_node(2)

    calls = [world.allocate(1, f"pod-{number}") for number in range(8)]
    world.run(5.0)

    allocator = world.peers[1].allocator
    assert allocator is not None
    assert not all(call.is_answered for call in calls)
    assert allocator.status().ready


def test_observer_reports_priming_after_the_first_request() -> None:
    world = World()
    world.add(1, Observer())
    assert world.status(1) == "idle"

    world.prime(1)
    world.run(1.0)

    assert world.status(1) == "priming"


def test_a_peer_without_a_share_is_ready_as_long_as_an_owner_is_there() -> None:
    world = World("10.0.0.0/28")
    world.add(1, seeds(1))
    world.add(2, seeds(1))
    world.run(1.0)
    assert world.status(2) == "ready"

    world.kill_node(1)
    world.run(1.0)

    assert world.status(2).startswith("all IP ranges owned by unreachable peers")


def test_pods_that_wait_for_ipv6_do_not_pass_an_ipv4_address_to_each_other() -> None:
    """Two nodes need the same IPv4 address. Neither pod can start, because all IPv6 addresses are
    quarantined. The first node keeps the address, and the other pod gets an error."""
    links = Links(delay_s=0.01)
    world = cluster("", 1, 2, world=World(("10.0.0.0/24", "fd00::/125"), links=links))
    for number in (1, 2):
        for pod_name in "abc":
            world.allocate(number, f"{pod_name}{number}")
    world.run(5.0)
    for number in (1, 2):
        for pod_name in "abc":
            world.release(number, f"{pod_name}{number}")

    first = world.allocate(1, "first", address="10.0.0.200")
    world.run(1.0)
    second = world.allocate(2, "second", address="10.0.0.200")
    world.run(10.0)

    assert "a waiting request needs address 10.0.0.200" in str(second.outcome)
    assert why(world, 1, first) == "waiting for a free address in fd00::/125"
    view = world.view(1, Family.IPV4)
    assert view is not None
    (segment,) = view.within(Prefix.parse("10.0.0.200/32"))
    assert segment.generation == 1  # it has moved once

    world.run(60.0)
    assert addresses_of(first)[0] == "10.0.0.200"
