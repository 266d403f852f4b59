"""Real ipam services on unix sockets and a fake mesh: one ring, no address twice, nothing lost;
with each kind of store."""

from __future__ import annotations

import asyncio
import random
import re
import time
from dataclasses import replace
from datetime import timedelta
from typing import Any

import grpc
import pytest

import weave_ipam.audit.auditor
from weave.ipam.v1 import ipam_pb2
from weave_ipam.core.values.options import Agreed, Observer, Seeded
from weave_ipam.testing.cluster import (
    TIMEOUT_S,
    IpamNode,
    MakeCluster,
    code_of,
    pod_key,
    seeded,
    small,
    text_of,
)
from weave_model.prefix import Prefix
from weave_runtime.rpc.messages import write_key

# Long enough to be observed, short enough for a test.
QUARANTINE = timedelta(seconds=0.5)


async def test_three_nodes_form_one_ring_and_give_distinct_addresses(cluster: MakeCluster) -> None:
    async with cluster(3) as made:
        addresses = await asyncio.gather(
            *(node.address(f"pod-{n}") for node in made.nodes for n in range(5))
        )
        names = {str(node.name) for node in made.nodes}
        ring = await made.nodes[0].ring_when(lambda ring: set(ring.values()) == names)
        for node in made.nodes:
            await node.ring_when(lambda other: other == ring)

    assert len(set(addresses)) == 15


@pytest.mark.slow
@pytest.mark.parametrize("init", [Agreed(), seeded(1)])
async def test_other_ways_to_the_first_ring(cluster: MakeCluster, init: Agreed | Seeded) -> None:
    async with cluster(2, init=init) as made:
        addresses = [await node.address("a") for node in made.nodes]

    assert len(set(addresses)) == 2


@pytest.mark.slow
async def test_an_observer_takes_the_ring_that_others_make(cluster: MakeCluster) -> None:
    async with cluster(1) as made:
        observer = made.add(2, ipalloc_init=Observer())
        await observer.start_gossip()
        await observer.start_router()
        await observer.start()

        assert await observer.address("a") != await made.nodes[0].address("a")


async def test_an_address_carries_the_length_of_its_subnet(cluster: MakeCluster) -> None:
    async with cluster(1) as made:
        answer = await made.nodes[0].allocate("a")
        subnet = "10.32.5.0/24"
        inside = await made.nodes[0].allocate("b", subnets=[subnet])

    assert re.fullmatch(r"10\.3\d\..*/12", answer.addresses[0])
    assert re.fullmatch(r"10\.32\.5\.\d+/24", inside.addresses[0])


async def test_dual_stack_gives_only_the_named_family_on_request(cluster: MakeCluster) -> None:
    ranges = (Prefix.parse("10.32.0.0/16"), Prefix.parse("fd00:32::/64"))
    async with cluster(1, ipalloc_range=ranges) as made:
        ipv4 = await made.nodes[0].allocate("a", requested=["10.32.0.7/32"], only_named=True)
        ipv6 = await made.nodes[0].allocate("b", subnets=["fd00:32::100/120"], only_named=True)

    assert (ipv4.addresses, ipv6.addresses) == (["10.32.0.7/16"], ["fd00:32::101/120"])


async def test_dual_stack_gives_one_address_per_family(cluster: MakeCluster) -> None:
    ranges = (Prefix.parse("10.32.0.0/16"), Prefix.parse("fd00:32::/64"))
    async with cluster(2, ipalloc_range=ranges) as made:
        answers = [await node.allocate("a") for node in made.nodes]

    for answer in answers:
        first, second = answer.addresses
        assert re.fullmatch(r"10\.32\.\d+\.\d+/16", first)
        assert re.fullmatch(r"fd00:32:[0-9a-f:]+/64", second)
    assert answers[0].addresses[0] != answers[1].addresses[0]
    assert answers[0].addresses[1] != answers[1].addresses[1]


@pytest.mark.slow
async def test_nothing_is_allocated_while_another_machine_has_this_name(
    cluster: MakeCluster,
) -> None:
    async with cluster(1) as made:
        node = made.nodes[0]
        await node.address("before")
        (peer,) = made.mesh.reachable(node.name)
        peers = peer.peers
        known = peers.items[node.name]
        peers.put(node.name, replace(known, collision="another machine is this node"))
        await node.status_when(lambda status: not status.ready)

        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await node.address("after")

        assert caught.value.details() == "another machine is this node"
        peers.put(node.name, known)
        await node.status_when(lambda status: status.ready)
        assert await node.address("after")


async def test_node_without_free_addresses_gets_a_block_from_a_peer(cluster: MakeCluster) -> None:
    async with cluster(3, ipalloc_range=small("10.32.0.0/26")) as made:
        # More addresses than a node has at the start, but fewer than all.
        addresses = [await made.nodes[2].address(f"pod-{n}") for n in range(40)]

    assert len(set(addresses)) == 40


async def test_full_range_is_reported_until_an_address_is_released(cluster: MakeCluster) -> None:
    async with cluster(1, ipalloc_range=small("10.32.0.0/29")) as made:
        node = made.nodes[0]
        for n in range(6):
            await node.address(f"pod-{n}")

        refusal = await node.refusal("one-too-many")

        assert code_of(refusal) in ("UNAVAILABLE", "RESOURCE_EXHAUSTED")
        assert "10.32.0.0/29" in (refusal.details() or "")
        assert "one-too-many" not in await node.allocations()


@pytest.mark.slow
async def test_full_range_is_reported_before_a_request_fails(cluster: MakeCluster) -> None:
    async with cluster(2, ipalloc_range=small("10.32.0.0/29"), quarantine=QUARANTINE) as made:
        one, other = made.nodes
        for n in range(6):
            await one.address(f"pod-{n}")

        for node in (one, other):
            status = await node.status_when(lambda status: status.exhausted != "")
            assert status.families[0].exhausted
            assert not status.ready
            assert status.reason == status.exhausted
            assert status.exhausted == "no free address is left in 10.32.0.0/29"

        await one.release("pod-0")
        for node in (one, other):
            status = await node.status_when(lambda status: status.ready)
            assert not status.exhausted
            assert not status.families[0].exhausted


async def test_allocation_continues_while_gossip_restarts(cluster: MakeCluster) -> None:
    async with cluster(2) as made:
        node = made.nodes[0]
        await node.address("a")
        await node.stop_gossip()
        await node.address("b")
        await node.start_gossip()

        assert len(set((await node.allocations()).values())) == 2


async def test_a_watch_of_the_ring_resumes(cluster: MakeCluster) -> None:
    async with cluster(1) as made:
        node = made.nodes[0]
        await node.until_ready()
        stream = node.stub.WatchRing(ipam_pb2.WatchRingRequest(), timeout=TIMEOUT_S)
        messages = aiter(stream)
        seen = [await anext(messages) for _ in range(3)]
        token = seen[-1].synced.resume_token
        again = node.stub.WatchRing(
            ipam_pb2.WatchRingRequest(resume_token=token), timeout=TIMEOUT_S
        )
        first = await anext(aiter(again))
        stream.cancel()
        again.cancel()

    assert [m.WhichOneof("event") for m in seen] == ["snapshot_start", "ring", "synced"]
    assert first.WhichOneof("event") == "synced"


async def test_a_check_finds_and_repairs(cluster: MakeCluster) -> None:
    async with cluster(1) as made:
        node = made.nodes[0]
        dead, alive = await node.address("dead"), await node.address("alive")
        node.attach({"alive": alive, "stranger": "10.32.77.77"})
        node.attach({"dead": dead}, sandbox_exists=False)

        found = await check(node)
        repaired = await check(node, repair=True)

        assert {f.key.container_id: f.kind for f in found} == {
            "dead": "leak",
            "stranger": "unknown",
        }
        assert all(finding.repaired for finding in repaired)
        assert set(await node.allocations()) == {"alive", "stranger"}


async def test_bad_requests_are_refused_with_the_reason(cluster: MakeCluster) -> None:
    async with cluster(1) as made:
        node = made.nodes[0]
        cases: tuple[tuple[dict[str, Any], str], ...] = (
            ({"subnets": ["192.168.0.0/24"]}, "192.168.0.0/24"),
            ({"subnets": ["10.32.0.0/31"]}, "subnets: subnet 10.32.0.0/31 is too small"),
            ({"requested": ["192.168.0.0/24"]}, "requested: 192.168.0.0/24 is not a single"),
            ({"requested": ["10.32.0.5/32", "pod"]}, "requested: 'pod' is not an address"),
        )
        for fields, named in cases:
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await node.allocate("a", **fields)
            assert code_of(caught.value) == "INVALID_ARGUMENT"
            assert named in (caught.value.details() or "")

        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await node.stub.Allocate(ipam_pb2.AllocateRequest(), timeout=TIMEOUT_S)
        assert code_of(caught.value) == "INVALID_ARGUMENT"


async def check(node: IpamNode, *, repair: bool = False) -> list[ipam_pb2.CheckResponse.Finding]:
    answer = await node.stub.Check(ipam_pb2.CheckRequest(repair=repair), timeout=TIMEOUT_S)
    return list(answer.findings)


@pytest.mark.slow
async def test_cancelled_and_released_calls_leave_nothing(
    cluster: MakeCluster,
) -> None:
    """An answer may be on its way when its caller gives up. So this caller releases the address."""
    rng = random.Random(7)
    async with cluster(1) as made:
        node = made.nodes[0]
        told = {"first": await node.address("first")}
        started = time.monotonic()
        told["second"] = await node.address("second")
        # About half of the calls end before their callers give up, on a machine of any speed.
        patience_s = 2 * (time.monotonic() - started)
        for number in range(200):
            pod = f"pod-{number}"
            call = node.stub.Allocate(ipam_pb2.AllocateRequest(key=write_key(pod_key(pod))))
            await asyncio.sleep(rng.uniform(0, patience_s))
            call.cancel()
            try:
                told[pod] = text_of((await call).addresses[0])
            except asyncio.CancelledError:
                await node.release(pod)

        listed = {pod: addresses[0] for pod, addresses in (await node.allocations()).items()}
        assert listed == told
        assert len(set(told.values())) == len(told) > 2


async def test_addresses_of_dead_pods_are_freed_automatically(
    cluster: MakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(weave_ipam.audit.auditor, "FIRST_AUDIT_S", 0.0)
    monkeypatch.setattr(weave_ipam.audit.auditor, "AUDIT_PERIOD_S", 0.05)
    async with cluster(1) as made:
        node = made.nodes[0]
        node.attach({"alive": await node.address("alive")})
        node.attach({"dead": await node.address("dead")}, sandbox_exists=False)

        await node.status_when(lambda status: status.families[0].quarantined == 1)

        assert set(await node.allocations()) == {"alive"}
