"""npc lists the connections of its pods, and reports new ones while a caller follows them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from dataclasses import replace

import pytest

from services.npc.tests.fake_connections import (
    DB,
    FAR,
    OUTSIDE,
    WEB,
    Kernel,
    alike,
    enforcement,
    kernel,
    serving,
)
from weave_model.errors import Absent, Exhausted, Invalid
from weave_model.prefix import Prefix
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.verdicts.observation import Amount, End, Observed, State
from weave_npc.flows.flows import Flows, Found, Question
from weave_policy.network_policy import parse_network_policy
from weave_policy.policy import Direction
from weave_runtime.testing.waiting import in_virtual_time

__all__ = ["enforcement", "kernel"]

SERVICE = "10.96.0.10"
# Only port 80 of the pod on the other node.
FAR_ONLY_HTTP = {
    "podSelector": {"matchLabels": {"app": "far"}},
    "ingress": [{"ports": [{"protocol": "TCP", "port": 80}]}],
}
ALLOWED = "ingress allowed by rule 1 of NetworkPolicy shop/db"
DENIED = "ingress denied: NetworkPolicy shop/db selects the destination, and no rule allows it"


def ends(flow: Observed) -> tuple[str, str, int]:
    return flow.source.name, flow.destination.name, flow.amount.connections


@in_virtual_time
async def test_open_connections_have_names_service_and_policy(
    enforcement: Enforcement, kernel: Kernel
) -> None:
    kernel.open = [
        alike(OUTSIDE, WEB, 443),
        alike(WEB, DB, 5432, 3, asked=SERVICE),
        alike(WEB, FAR, 80, is_open=False),
    ]
    async with serving(enforcement, kernel) as flows:
        found = await flows.present(Question())

    most, other = found.flows
    assert most.source == End("shop/web", Prefix.parse(WEB), 0, "", "pod", "shop", "web")
    assert most.destination == End("shop/db", Prefix.parse(DB), 5432, "", "pod", "shop", "db")
    assert most.service == End("shop/database", Prefix.parse(SERVICE), 80)
    assert (most.state, most.amount, most.direction) == (State.OPEN, Amount(3, 300), "local")
    assert most.reasons == (ALLOWED,)
    assert (other.direction, other.service, other.reasons) == ("ingress", None, ())
    assert found.left_out == 0


@in_virtual_time
async def test_open_connection_that_policies_forbid_is_blocked_only_once_it_is_cut(
    enforcement: Enforcement, kernel: Kernel
) -> None:
    kernel.open = [alike(FAR, DB, 5432, 2), replace(alike(FAR, DB, 5432), is_cut=True)]
    async with serving(enforcement, kernel) as flows:
        passing, flow = (await flows.present(Question())).flows

    assert (passing.state, passing.reasons) == (State.OPEN, (DENIED,))
    assert (flow.state, flow.reasons) == (State.BLOCKED, (DENIED,))


@in_virtual_time
async def test_blocked_connections_can_be_listed_alone(
    enforcement: Enforcement, kernel: Kernel
) -> None:
    kernel.open = [alike(WEB, DB, 5432)]
    async with serving(enforcement, kernel) as flows:
        kernel.drop(FAR, DB, 5432, Direction.INGRESS)
        await asyncio.sleep(1)

        both = await flows.present(Question())
        [blocked] = (await flows.present(Question(only_blocked=True))).flows

    assert [each.state for each in both.flows] == [State.OPEN, State.BLOCKED]
    assert ends(blocked) == ("shop/far", "shop/db", 1)
    assert blocked.reasons == (DENIED,)


@in_virtual_time
async def test_pod_or_namespace_at_either_end_limits_the_connections(
    enforcement: Enforcement, kernel: Kernel
) -> None:
    kernel.open = [alike(WEB, DB, 5432), alike(OUTSIDE, WEB, 443)]
    async with serving(enforcement, kernel) as flows:
        kernel.drop(FAR, DB, 5432, Direction.INGRESS)
        kernel.drop(WEB, OUTSIDE, 25, Direction.EGRESS)
        await asyncio.sleep(1)

        found = await flows.present(Question("shop/db"))
        of_remote = await flows.present(Question("shop/far"))
        assert list(map(ends, of_remote.flows)) == [("shop/far", "shop/db", 1)]
        assert (await flows.present(Question(namespace="other"))).flows == []
        assert len((await flows.present(Question(namespace="shop"))).flows) == 4
        with pytest.raises(Absent, match="there is no pod shop/none"):
            await flows.present(Question("shop/none"))
        with pytest.raises(Invalid, match="use namespace/name"):
            await anext(flows.follow(Question("db")))

    assert list(map(ends, found.flows)) == [("shop/web", "shop/db", 1), ("shop/far", "shop/db", 1)]


@in_virtual_time
async def test_follower_gets_new_and_blocked_connections_together(
    enforcement: Enforcement, kernel: Kernel
) -> None:
    async with serving(enforcement, kernel) as flows, following(flows, Question()) as found:
        kernel.new = [alike(WEB, DB, 5432, 2, asked=SERVICE)]
        kernel.drop(FAR, DB, 5432, Direction.INGRESS, 700)

        first = await found

    assert [(each.state, each.amount.connections) for each in first.flows] == [
        (State.NEW, 2),
        (State.BLOCKED, 700),
    ]
    assert first.flows[0].service == End("shop/database", Prefix.parse(SERVICE), 80)
    assert all(each.time_s for each in first.flows)


@in_virtual_time
async def test_new_connection_that_the_other_node_denies_is_blocked_unless_it_has_an_answer(
    enforcement: Enforcement, kernel: Kernel
) -> None:
    raw = {"metadata": {"namespace": "shop", "name": "far"}, "spec": FAR_ONLY_HTTP}
    enforcement.put_policy(parse_network_policy(raw).policy)
    async with serving(enforcement, kernel) as flows, following(flows, Question()) as found:
        kernel.new = [
            replace(alike(WEB, FAR, port, is_open=False), is_unanswered=port != 82)
            for port in (80, 81, 82)
        ]

        allowed, denied, passing = (await found).flows

    assert (allowed.state, allowed.direction) == (State.NEW, "egress")
    assert (denied.state, denied.direction) == (State.BLOCKED, "egress")
    assert passing.state is State.NEW
    expected = "ingress denied: NetworkPolicy shop/far selects the destination"
    assert denied.reasons[0].startswith(expected)


@in_virtual_time
async def test_follower_learns_how_many_connections_are_left_out(
    enforcement: Enforcement, kernel: Kernel
) -> None:
    async with serving(enforcement, kernel) as flows, following(flows, Question()) as found:
        kernel.new = [alike(WEB, FAR, port) for port in range(1, 151)]
        kernel.left_out = 7

        first = await found

    assert (len(first.flows), first.left_out) == (100, 57)


@in_virtual_time
async def test_new_connections_are_read_only_while_a_caller_wants_them(
    enforcement: Enforcement, kernel: Kernel
) -> None:
    async with serving(enforcement, kernel) as flows:
        await flows.present(Question())
        assert kernel.sockets == 0
        async with following(flows, Question(only_blocked=True)):
            assert kernel.sockets == 0
        async with following(flows, Question()):
            assert kernel.sockets == 1
        assert kernel.sockets == 0


@in_virtual_time
async def test_number_of_followers_is_limited(enforcement: Enforcement, kernel: Kernel) -> None:
    async with serving(enforcement, kernel) as flows, AsyncExitStack() as three:
        for _ in range(3):
            await three.enter_async_context(following(flows, Question()))
        async with following(flows, Question()):
            with pytest.raises(Exhausted):
                await anext(flows.follow(Question()))

        async with following(flows, Question()):
            assert kernel.sockets == 4


@asynccontextmanager
async def following(flows: Flows, question: Question) -> AsyncIterator[asyncio.Task[Found]]:
    """The next report of a caller that already follows."""
    async with aclosing(flows.follow(question)) as found:  # type: ignore[type-var]
        first: asyncio.Task[Found] = asyncio.create_task(anext(found))  # type: ignore[arg-type]
        await asyncio.sleep(0)
        try:
            yield first
        finally:
            first.cancel()
            await asyncio.wait({first})
