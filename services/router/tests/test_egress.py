"""The choice of a gateway, whose pods it accepts, and what a pod waits for."""

from __future__ import annotations

import asyncio
import random
import subprocess
import sys
import time
from dataclasses import replace

import pytest

from services.router.tests.router_world import POD, WANTED, attach, feature
from services.router.tests.test_ruleset import assert_golden
from services.router.tests.tunnels_played import target
from services.router.tests.worlds import NAMES, SELF, V4, V6
from weave.router.v1 import documents_pb2
from weave_model.attachment import Workload
from weave_model.egress import parse_entry
from weave_model.errors import Aborted, Invalid, NotReady
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.core.changes.diff import UpdateSets
from weave_router.core.errors import KernelRefused
from weave_router.core.paths.prober import SMALL_BYTES, Prober
from weave_router.core.planner import plan
from weave_router.core.planner.inputs import Inputs, Options, Peer
from weave_router.core.rules.connections import Connection
from weave_router.core.settings import Settings
from weave_router.core.state import KernelState
from weave_router.core.underlay import DeviceAddress
from weave_router.features.egress import codec, keeper
from weave_router.features.egress.core.gateways import (
    Contact,
    Document,
    Gateway,
    Way,
    choose,
    holders,
    rank_of_claim,
)
from weave_router.features.egress.core.plan import Facts, Judge, Planner
from weave_router.features.egress.feature import Egress
from weave_router.testing.features import SHARES
from weave_router.testing.paths import with_peers
from weave_runtime.testing.waiting import eventually

_, B, C, D, _ = NAMES
FIRST, SECOND = Prefix.parse("192.0.2.10"), Prefix.parse("192.0.2.11")
OWN, OF_B, OF_C = map(Prefix.parse, ("10.32.0.5", "10.36.0.5", "10.40.0.5"))
UNDERLAY = Prefix.parse("10.99.0.1")
PAY, SHOP = frozenset({"pay/*"}), frozenset({"shop/*"})
ENTRIES = tuple(map(parse_entry, ("pay=192.0.2.10+192.0.2.11", "shop=192.0.2.12")))
UP, DOWN, UNKNOWN = Way(Contact.UP), Way(Contact.DOWN), Way(Contact.UNKNOWN)
RELAYED, RETURNING = Way(Contact.UP, D), Way(Contact.RETURNING)
ABSENT = Way(Contact.UP, is_absent=True)


def inputs(settings=None, universes=(V4,)):
    quarters = [quarter for half in V4.halves() for quarter in half.halves()]
    ring = RingView(V4, tuple(map(OwnedBlock, quarters, NAMES, strict=False)))
    options = Options(SELF, (UNDERLAY,), 1450, universes, settings or Settings(egress=ENTRIES))
    peers = [Peer(name, (Prefix.parse(f"10.99.0.{n}"),)) for n, name in enumerate(NAMES[1:], 2)]
    rings = {Family.IPV4: ring} if len(universes) == 1 else None
    return with_peers(Inputs(options, rings=rings), peers, {})


def on_uplink(*addresses):
    return [DeviceAddress("eth0", each, 24) for each in (UNDERLAY, *addresses)]


@pytest.mark.parametrize(
    ("ways", "before", "chosen"),
    [
        ((UP, UP), None, B),
        ((DOWN, UP), Gateway(B, FIRST), C),
        ((UP, UP), Gateway(C, SECOND), C),
        ((DOWN, DOWN), Gateway(B, FIRST), None),
        ((UNKNOWN, UP), None, C),
        ((UNKNOWN, UP), Gateway(B, None), B),
        ((RELAYED, UP), Gateway(B, FIRST), C),
        ((RELAYED, DOWN), Gateway(B, FIRST), B),
        ((RELAYED, UP), Gateway(B, FIRST, D), B),
        ((ABSENT, UP), None, C),
        ((ABSENT, UP), Gateway(B, FIRST), B),
        ((ABSENT, DOWN), None, B),
        ((DOWN, RETURNING), None, C),
        ((RETURNING, RELAYED), Gateway(B, FIRST), C),
        ((RETURNING, RETURNING), Gateway(C, SECOND), C),
    ],
)
def test_node_takes_the_first_holder_that_it_reaches_and_keeps_it(ways, before, chosen):
    held_by = {FIRST: [B], SECOND: [C]}

    found = choose([FIRST, SECOND], held_by, dict(zip((B, C), ways, strict=True)), before)

    assert (found and found.peer) == chosen


def test_later_claim_wins_whatever_the_clocks_say():
    stale = Document({FIRST: 5000})
    documents = {B: stale, C: Document({FIRST: rank_of_claim(FIRST, [stale], unix_ms=10)})}

    found = choose([FIRST], holders(documents), {B: UP, C: UP}, Gateway(B, FIRST))

    assert found == Gateway(C, FIRST)


def test_gateway_accepts_only_addresses_of_the_writer_under_its_own_selectors():
    foreign, unheld = (Prefix.parse(f"10.36.0.{n}") for n in (6, 7))
    claimed = {OF_B: PAY, OF_C: PAY, OWN: PAY, foreign: frozenset({"other/*"}), unheld: SHOP}
    facts = Facts({}, on_uplink(FIRST), {B: Document(pods=claimed)}, {})

    assert Planner(ENTRIES, KernelState()).plan(inputs(), facts).guests == {OF_B: PAY}


@pytest.mark.parametrize(
    "device", [DeviceAddress("eth0", UNDERLAY, 24), DeviceAddress("eth1", FIRST, 32, False)]
)
def test_underlay_address_or_one_on_a_dead_device_makes_no_gateway(device):
    entries = (parse_entry("pay=192.0.2.10+10.99.0.1"),)
    facts = Facts({OWN: Workload("pay", "a")}, [device], {}, {})

    decision = Planner(entries, KernelState()).plan(inputs(Settings(egress=entries)), facts)

    assert (decision.held, decision.gateways) == (frozenset(), {(0, Family.IPV4): None})


def test_gateway_confirms_no_document_before_the_ring_has_all_its_pods():
    documents = {B: Document(pods={OF_B: PAY, OF_C: PAY}), C: Document(pods={OF_C: PAY}, serial=4)}

    decision = Planner(ENTRIES, KernelState()).plan(
        inputs(), Facts({}, on_uplink(FIRST), documents, {})
    )

    assert decision.served == {C: 4}


@pytest.mark.parametrize(("way", "searching"), [(UNKNOWN, PAY), (DOWN, set()), (UP, set())])
def test_new_pod_waits_only_for_a_gateway_that_is_not_probed_yet(way, searching):
    facts = Facts({}, [], {B: Document({FIRST: 1})}, {B: way})

    assert Planner(ENTRIES, KernelState()).plan(inputs(), facts).searching == searching


def test_node_without_selected_pods_has_no_policy_rule():
    facts = Facts({OWN: Workload("other", "a")}, [], {B: Document({FIRST: 1})}, {B: UP})

    share = Planner(ENTRIES, KernelState()).plan(inputs(), facts).share

    assert not share.rules | share.routes


@pytest.mark.parametrize("documents", [None, {}])
def test_new_process_changes_nothing_while_documents_are_missing(documents):
    shop = Prefix.parse("192.0.2.12")
    told = {C: Document({FIRST: 1}), B: Document(pods={OF_B: SHOP})}
    facts = Facts({OWN: Workload("pay", "a")}, on_uplink(shop), told, {C: UP})
    before = Planner(ENTRIES, KernelState()).plan(inputs(), facts).share
    found = KernelState(routes=before.routes, rules=before.rules, sets=before.sets)

    again = replace(facts, documents=documents, ways={C: UNKNOWN})

    assert Planner(ENTRIES, found).plan(inputs(), again).share == before


def test_entry_keeps_its_slot_when_others_come_and_go_and_over_a_restart():
    facts = Facts(
        {OWN: Workload("shop", "a")}, [], {B: Document({ENTRIES[1].addresses[0]: 1})}, {B: UP}
    )
    planner, changed = Planner(ENTRIES, KernelState()), (ENTRIES[1], parse_entry("new=192.0.2.13"))
    before = planner.plan(inputs(), facts).share

    planner.follow(changed)

    after = planner.plan(inputs(), facts)
    assert (after.share.routes, after.share.rules) == (before.routes, before.rules)
    assert after.entries == {1: changed[0], 2: changed[1]}
    found = KernelState(routes=before.routes, rules=before.rules, sets=after.share.sets)
    assert Planner(changed, found).plan(inputs(), facts).share == after.share


@pytest.mark.parametrize(
    ("endpoint", "is_outdated"), [("198.51.100.1", False), ("10.36.0.5", True)]
)
def test_endpoint_of_a_service_decides_whether_a_connection_ends(endpoint, is_outdated):
    facts = Facts({OWN: Workload("pay", "a")}, on_uplink(FIRST), {}, {})
    decision = Planner(ENTRIES, KernelState()).plan(inputs(), facts)
    connection = Connection(OWN, Prefix.parse("10.96.0.7"), Prefix.parse(endpoint), FIRST)

    assert Judge(decision, inputs(), facts, frozenset()).is_outdated(connection) is is_outdated


def test_table_equals_its_golden_file():
    texts = "pay/web-*=192.0.2.10+2001:db8::10@198.51.100.0/24+2001:db8:1::/48", "pay=192.0.2.11"
    entries = tuple(map(parse_entry, texts))
    routed = (Prefix.parse("172.20.0.0/16"),)
    given = inputs(Settings(egress=entries, direct=True, non_masquerade_cidrs=routed), (V4, V6))
    facts = Facts({}, on_uplink(FIRST), {}, {})

    share = Planner(entries, KernelState()).plan(given, facts).share

    assert_golden(
        "egress", plan.plan(replace(given, shares=(*SHARES, share)), KernelState()).ruleset
    )


def test_gateway_is_probed_often_in_a_large_cluster():
    peers = [PeerName(b"\x02\0\0\0" + number.to_bytes(2, "big")) for number in range(1, 401)]
    prober, probed = Prober(random.Random(1)), []
    prober.follow(dict.fromkeys(peers, target()), 0.0)
    prober.watch(peers[:1], 0.0)

    for now in (tenth / 10 for tenth in range(300)):
        for probe in prober.due(now):
            prober.answered(probe.token, now)
            probed += [probe.peer] * (probe.size == SMALL_BYTES)

    assert probed.count(peers[0]) >= 10 > 3 >= probed.count(peers[1])


def test_document_is_read_as_written():
    document = Document({FIRST: 7}, {OWN: PAY | SHOP}, frozenset({B}), 9)

    assert codec.read(codec.write(document)) == document


@pytest.mark.parametrize(
    "fields",
    [
        {"version": 2},
        {"claims": [{"address": b"123"}]},
        {"relays": [b"1"]},
        {"pods": [{"selector": "a", "addresses": [bytes(4)] * 20_000}]},
    ],
)
def test_wrong_document_is_refused(fields):
    with pytest.raises(Invalid):
        codec.read(documents_pb2.Egress(**{"version": 1, **fields}).SerializeToString())


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    """These routers have no gossip."""
    monkeypatch.setattr(keeper, "RECEIPT_S", 0.01)
    monkeypatch.setattr(keeper, "RESTART_S", 0.01)


def of(namespace):
    return replace(WANTED, workload=Workload(namespace, "a"))


def added_sets(world):
    updates = (each for each in world.kernel.applied if isinstance(each, UpdateSets))
    return [name for each in updates for name in each.added]


async def test_port_opens_only_after_the_rules_know_the_pod(world):
    async with world.router(egress=ENTRIES) as router:
        await router.attacher.prepare(of("pay"), opens=True)

    assert added_sets(world).index("egress4") < added_sets(world).index("bindings4")


async def test_port_stays_closed_if_the_kernel_refuses_the_element(world):
    async with world.router(egress=ENTRIES) as router:
        world.kernel.refuses = lambda o: "no" * ("egress4" in getattr(o, "added", ()))

        with pytest.raises(KernelRefused, match="egress address"):
            await attach(router, of("pay"))

    assert world.bindings() == []


@pytest.mark.parametrize("namespace", ["other", ""])
async def test_next_pod_with_the_address_is_not_selected(world, namespace):
    async with world.router(egress=ENTRIES) as router:
        await attach(router, of("pay"))
        await router.attacher.detach(WANTED.key)

        await attach(router, of(namespace))

        assert POD not in world.kernel.firewall.sets["egress4"]


async def test_address_goes_to_another_entry_only_if_the_gateway_confirms_it(world, monkeypatch):
    """A gateway whose router is down would give the new pod the address of the former one."""
    monkeypatch.setattr(keeper.EgressKeeper, "_way", lambda *_: UP)
    async with world.router(egress=ENTRIES) as router:
        feature(router, Egress).keeper._exchange._learn(
            {B: Document({FIRST: 1, Prefix.parse("192.0.2.12"): 1})}
        )
        await attach(router, of("pay"))
        await router.attacher.detach(WANTED.key)

        with pytest.raises(NotReady, match="former pod with another egress address"):
            await attach(router, of("shop"))


@pytest.fixture
async def restarting(world, monkeypatch):
    """A router whose gateway passes packets but sends no receipt, and its exchange."""
    monkeypatch.setattr(keeper.EgressKeeper, "_way", lambda *_: UP)
    monkeypatch.setattr(keeper, "RESTART_S", 60.0)
    async with world.router(egress=ENTRIES) as router:
        exchange = feature(router, Egress).keeper._exchange
        exchange._learn({B: Document({FIRST: 1})})
        yield router, exchange


async def waiting_add(router, exchange):
    task = asyncio.create_task(attach(router, of("pay")))
    await eventually(lambda: B in exchange._owed_since)
    return task


async def test_waiting_pod_asks_again_for_a_receipt_and_starts_with_any(world, restarting):
    router, exchange = restarting
    add = await waiting_add(router, exchange)
    first = exchange.serial

    await eventually(lambda: exchange.serial > first)

    assert world.bindings() == []
    exchange._confirmed[B] = first
    await add
    assert world.bindings() != []


async def test_wait_for_a_gateway_ends_with_its_caller(world, restarting):
    router, exchange = restarting
    add = await waiting_add(router, exchange)

    add.cancel()

    await router.attacher.detach(WANTED.key)
    assert world.bindings() == []


async def test_wait_for_a_gateway_ends_with_a_reset(world, restarting):
    router, exchange = restarting
    add = await waiting_add(router, exchange)

    await router.reset()

    with pytest.raises(Aborted):
        await add
    assert world.bindings() == []


async def test_pod_does_not_wait_for_a_gateway_that_has_long_been_silent(world, restarting):
    router, exchange = restarting
    exchange._owed_since[B] = time.monotonic() - keeper.RESTART_S

    await attach(router, of("pay"))

    assert world.bindings() != []
    exchange._learn({B: Document({FIRST: 2})})
    assert not exchange._owed_since


async def test_router_without_the_option_has_nothing_of_it(world):
    async with world.router() as router:
        await attach(router, of("pay"))

        found = world.kernel.found(())
        assert feature(router, Egress).keeper is None
        assert (found.has_egress, "egress" in found.ruleset) == (False, False)


@pytest.mark.slow
def test_router_without_the_option_loads_only_what_waits_for_it():
    code = "import sys, weave_router.wiring; print(*(m for m in sys.modules if 'egress' in m))"

    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)

    loaded = {name.rpartition(".")[2] for name in done.stdout.split()}
    assert loaded == {"egress", "chart_values", "feature", "problems"}
