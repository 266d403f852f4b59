"""The router works only on what has changed, and gets the same result as from scratch."""

from dataclasses import replace
from datetime import timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from services.router.tests import worlds
from services.router.tests.changing_cluster import NAMES, ChangingCluster
from services.router.tests.router_world import attach
from services.router.tests.worlds import V4
from tests.tiers import all_at_night
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core.attach import ports
from weave_router.core.changes.diff import Add, Remove, diff, outcome
from weave_router.core.paths.agenda import Agenda
from weave_router.core.planner import routes, switches, tunnels
from weave_router.core.planner.inputs import Peer, Share
from weave_router.core.planner.memo import Memo
from weave_router.core.planner.plan import plan
from weave_router.core.state import EGRESS_TABLES, KernelState, Route, RouteKind
from weave_router.features.multicast.core import rules as multicast
from weave_router.kernel.event_source import Concern
from weave_router.testing.kernel import FakeKernel
from weave_runtime.testing.waiting import eventually

NEW = Peer(PeerName(b"\x02\0\0\0\1\0"), (Prefix.parse("10.99.0.100"),))
NEW_BLOCK = V4.halves()[1].halves()[1]


class FullAgenda(Agenda):
    def take(self, *arguments):
        self.note_all()
        return super().take(*arguments)


def outputs(cluster):
    """Equality of paths leaves out health and endpoints, so their text counts."""
    paths = cluster.paths
    of_peers = repr(paths.wanted.paths), paths.verdicts, paths.owners
    of_node = paths.wanted, paths.offer(), paths.reach(cluster.now), paths.is_open
    return of_peers, of_node, paths.is_stale, paths.next_deadline()


@pytest.mark.slow
@pytest.mark.parametrize("seed", all_at_night(range(60), each_push=[1]))
def test_decisions_equal_those_that_visit_all_peers(seed):
    cluster, twin = ChangingCluster(seed), ChangingCluster(seed)
    twin.paths.agenda = FullAgenda()

    for effects, expected in zip(cluster.decisions(30), twin.decisions(30), strict=True):
        assert outputs(cluster) == outputs(twin)
        assert effects == expected


@pytest.mark.slow
@pytest.mark.parametrize("seed", all_at_night(range(30), each_push=[0]))
def test_plans_from_memo_and_outcome_equal_those_from_scratch(seed):
    cluster, memo, kernel, known, last = ChangingCluster(seed), Memo(), FakeKernel(), None, None
    kernel.host.links.add("eth0")
    predicted = 0

    for _ in cluster.decisions(30):
        if (inputs := cluster.node.inputs()) == last:
            continue
        found = kernel.found(switches.paths(inputs.options))
        known = known if last and last.options == inputs.options else None
        desired, last = plan(inputs, known or found, memo), inputs
        operations = diff(desired, known or found)

        assert desired == plan(inputs, found)
        assert operations == diff(desired, found)
        predicted += known is not None
        known = None if kernel.apply(operations) else outcome(desired, known or found, operations)

    assert predicted


@settings(max_examples=15)
@given(st.lists(worlds.inputs(), min_size=3, max_size=3), st.booleans())
def test_plan_does_not_depend_on_the_plans_before_it(history, has_more):
    """With pods, blocks that are the address of a pod, unknown inputs, egress and multicast."""
    memo, options = Memo(), history[0].options
    exits = {Route(NEW_BLOCK, RouteKind.UNREACHABLE, EGRESS_TABLES[0])} if has_more else ()
    share = Share(multicast.addition if has_more else None, routes=frozenset(exits))

    for each in history:
        inputs = replace(each, options=options, shares=(*each.shares, share))
        found = KernelState(links=frozenset(map(ports.link, inputs.ports)))

        assert plan(inputs, found, memo) == plan(inputs, found)


def test_a_joining_peer_is_the_only_one_that_is_decided_and_planned(monkeypatch):
    cluster, memo, seen = ChangingCluster(3), Memo(), set()
    node, paths, ends, block_route = cluster.node, cluster.paths, tunnels.ends, routes._block_route
    list(cluster.decisions(1))
    for _ in range(3):
        paths.decide(cluster.now, 0)
    plan(node.inputs(), KernelState(), memo)
    monkeypatch.setattr(tunnels, "ends", lambda *a: seen.add(a[1].name) or ends(*a))
    monkeypatch.setattr(routes, "_block_route", lambda *a: seen.add(a[2]) or block_route(*a))

    node.mesh.learn_peers([*node.mesh.peers, Peer(NAMES[-1], NEW.underlay)])
    paths.learn(node.facts())
    paths.decide(cluster.now, 0)
    plan(node.inputs(), KernelState(), memo)

    assert seen == {NAMES[-1]}


async def count_reads(world, router, monkeypatch):
    for _ in range(2):
        await router.reconciler.settled()
    reads, found = [], world.kernel.found
    monkeypatch.setattr(world.kernel, "found", lambda p: (p and reads.append(p)) or found(p))
    return reads


def tell_of_new_peer(router, *, is_there=True):
    mesh = router.node.mesh
    own, other, *_ = mesh.rings[V4.family].blocks
    blocks = own, replace(other, prefix=V4.halves()[1].halves()[0]), OwnedBlock(NEW_BLOCK, NEW.name)
    mesh.learn_rings({V4.family: RingView(V4, blocks[: 2 + is_there])})
    mesh.learn_peers([*mesh.peers[:2], NEW][: 2 + is_there])
    router.node.on_peers()


async def test_peer_joins_and_leaves_without_a_read_of_the_kernel(world, monkeypatch):
    async with world.router() as router:
        reads = await count_reads(world, router, monkeypatch)

        tell_of_new_peer(router)
        await eventually(lambda: str(NEW_BLOCK) in world.routes())
        tell_of_new_peer(router, is_there=False)
        await eventually(lambda: str(NEW_BLOCK) not in world.routes())

        assert not reads
        await router.reconciler.settled()
        assert router.node.data_path.drift.entries == []


@pytest.mark.parametrize("reason", ["attach", "event", "refusal"])
async def test_round_for_a_peer_reads_a_kernel_that_may_have_changed(world, monkeypatch, reason):
    async with world.router() as router:
        reads = await count_reads(world, router, monkeypatch)
        if reason == "attach":
            await attach(router)
        elif reason == "event":
            router.events._on_event(Concern.UPLINKS)
        else:
            world.kernel.refuses = lambda o: "File exists" * (isinstance(o, Add) and not reads)

        tell_of_new_peer(router)
        await eventually(lambda: str(NEW_BLOCK) in world.routes())

        assert reads


async def test_news_of_peers_do_not_postpone_the_repair_of_an_unreported_change(world):
    async with world.router(resync_interval=timedelta(seconds=0.3)) as router:
        await router.reconciler.settled()
        world.kernel.apply([Remove(Route(V4, RouteKind.UNREACHABLE))])

        await eventually(lambda: router.node.on_peers() or router.node.data_path.drift.repairs)

        assert str(V4) in world.routes()
