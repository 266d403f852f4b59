"""The cutter ends the connections that policies forbid, and only these."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import AsyncIterator, Collection, Iterable, Iterator
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace

import pytest

from services.npc.tests.core.clusters import as_flow
from tests import large_policies
from weave_model.prefix import Prefix
from weave_netlink.conntrack import Ends, Group
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.kernel.connections import Alike
from weave_npc.table.cutter import Cutter
from weave_policy.facts import Pod, PodKey
from weave_policy.network_policy import parse_network_policy
from weave_runtime.testing.lost_errors import lost_errors
from weave_runtime.testing.waiting import eventually

KEY, ADDRESS = PodKey("shop", "db"), Prefix.parse("10.1.0.1")
CLOSED = parse_network_policy(
    {"metadata": {"namespace": "shop", "name": "closed"}, "spec": {"podSelector": {}}}
).policy
RUNNING = Alike(
    as_flow("192.0.2.7", "10.1.0.1", "TCP", 80),
    is_cut=False,
    group=Group(Ends(b"", b"", 6, 80), b"", True, [b"", b""], []),
)


class OneGroup:
    """Two connections from one client. `refusals`: so many listings fail."""

    def __init__(self, refusals: int = 0) -> None:
        self.refusals = refusals
        self.is_cut = False

    def involving(self, addresses: Collection[Prefix]) -> Iterator[list[Alike]]:
        if self.refusals:
            self.refusals -= 1
            raise OSError(errno.ENOBUFS, "no buffer space available")
        is_wanted = ADDRESS in addresses or RUNNING.flow.source in addresses
        yield [replace(RUNNING, is_cut=self.is_cut)] if is_wanted else []

    def mark(self, cut: Iterable[Alike], healed: Iterable[Alike]) -> None:
        if [*cut, *healed]:
            self.is_cut = not self.is_cut

    def adopt(self, allowed, unclear): ...
    def close(self) -> None: ...


@pytest.fixture
def enforcement() -> Enforcement:
    """A pod of this node that no policy selects, as the kernel knows it."""
    made = Enforcement()
    made.put_pod(Pod(KEY))
    made.admit(KEY, (ADDRESS,))
    made.take_change()
    return made


@asynccontextmanager
async def running(enforcement: Enforcement, connections: OneGroup) -> AsyncIterator[Cutter]:
    cutter = Cutter(enforcement, lambda: connections)  # type: ignore[arg-type, return-value]
    task = asyncio.create_task(cutter.run())
    try:
        yield cutter
    finally:
        task.cancel()
        await asyncio.wait({task})


async def test_forbidden_connection_is_cut_when_the_kernel_lists_connections_again(
    enforcement: Enforcement,
) -> None:
    connections = OneGroup(refusals=1)
    enforcement.put_policy(CLOSED)
    enforcement.take_change()
    async with running(enforcement, connections) as cutter:
        cutter.request({ADDRESS})
        await eventually(lambda: cutter.cut == 2)

    assert connections.is_cut


async def test_failed_part_leaves_no_error_when_its_reader_has_left(
    enforcement: Enforcement,
) -> None:
    class Breaking(OneGroup):
        def involving(self, addresses: Collection[Prefix]) -> Iterator[list[Alike]]:
            yield []
            raise OSError(errno.ENOBUFS, "no buffer space available")

    async with running(enforcement, Breaking()) as cutter:
        await eventually(lambda: cutter._opened is not None)
        with lost_errors() as lost:
            async with aclosing(cutter.involving({ADDRESS})) as parts:
                assert await anext(parts) == []
                # The thread takes this job after that of the next part.
                await asyncio.wrap_future(cutter._opened[0].submit(int))
            await asyncio.sleep(0)

    assert lost == []


async def test_connection_continues_if_its_policy_never_comes_into_force(
    enforcement: Enforcement,
) -> None:
    """A policy can be gone before the writer has taken it. Then nothing changes in the kernel."""
    connections = OneGroup()
    async with running(enforcement, connections) as cutter:
        enforcement.put_policy(CLOSED)
        cutter.request({ADDRESS})
        await eventually(lambda: connections.is_cut)

        enforcement.remove_policy(CLOSED.ref)
        assert not enforcement.take_change()

        await eventually(lambda: not connections.is_cut)


async def test_connection_of_a_pod_without_an_object_stays_cut(enforcement: Enforcement) -> None:
    """Its processes can still run, and the table still has its policies."""
    connections = OneGroup()
    enforcement.put_policy(CLOSED)
    enforcement.remove_pod(KEY)
    enforcement.take_change()
    async with running(enforcement, connections) as cutter:
        cutter.request({ADDRESS})

        await eventually(lambda: connections.is_cut)


async def test_connection_follows_the_owner_of_its_address(enforcement, monkeypatch):
    """The conntrack entry outlives the pod. The next pod with its address may use its ports."""
    monkeypatch.setattr("weave_npc.table.cutter.REASSIGNED_S", 0.01)
    spec = {"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]}
    policy = parse_network_policy({"metadata": {"namespace": "shop", "name": "own"}, "spec": spec})
    client = Pod(PodKey("shop", "web"), addresses=(RUNNING.flow.source,))
    connections = OneGroup()
    enforcement.put_policy(policy.policy)
    enforcement.put_pod(client)
    enforcement.take_change()
    async with running(enforcement, connections):
        enforcement.remove_pod(client.key)
        enforcement.take_change()
        await eventually(lambda: connections.is_cut)

        enforcement.put_pod(replace(client, key=PodKey("shop", "next")))
        enforcement.take_change()
        await eventually(lambda: not connections.is_cut)


@pytest.mark.parametrize("is_next_known_first", [False, True])
def test_next_owner_of_an_address_is_judged_without_a_delay(enforcement, is_next_known_first):
    spec = {"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]}
    policy = parse_network_policy({"metadata": {"namespace": "shop", "name": "own"}, "spec": spec})
    client = Pod(PodKey("shop", "web"), addresses=(RUNNING.flow.source,))
    enforcement.put_policy(policy.policy)
    enforcement.put_pod(client)
    events = [
        lambda: enforcement.remove_pod(client.key),
        lambda: enforcement.put_pod(replace(client, key=PodKey("strangers", "next"))),
    ]

    for event in reversed(events) if is_next_known_first else events:
        enforcement.take_change()
        enforcement.take_doubtful()
        enforcement.take_reassigned()
        event()

    assert RUNNING.flow.source in enforcement.take_doubtful()


async def test_slow_verdicts_of_one_namespace_delay_no_cut_of_another(enforcement):
    tenant, address = PodKey("tenant", "p"), Prefix.parse("10.1.0.2")
    enforcement.put_pod(Pod(tenant))
    enforcement.admit(tenant, (address,))
    for number, spec in enumerate(large_policies.small_policies(5000, None)):
        raw = {"metadata": {"namespace": "tenant", "name": f"p{number}"}, "spec": spec}
        enforcement.put_policy(parse_network_policy(raw).policy)
    enforcement.put_policy(CLOSED)
    enforcement.take_change()
    slow = [replace(RUNNING, flow=as_flow("192.0.2.7", "10.1.0.2", "TCP", n)) for n in range(50)]
    from_tenant = replace(RUNNING, flow=as_flow("10.1.0.2", "10.1.0.1", "TCP", 80))
    marked = []

    class Many(OneGroup):
        def involving(self, addresses):
            yield [*slow, from_tenant]

        def mark(self, cut, healed):
            marked.extend(cut)

    async with running(enforcement, Many()) as cutter:
        cutter.request({ADDRESS, address})
        await eventually(lambda: len(marked) == len(slow) + 1)

    assert marked.index(from_tenant) < len(slow)
