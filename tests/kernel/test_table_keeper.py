"""The keeper of nftables tables and its monitor, with the events of the real kernel."""

import asyncio
import errno
import time
from contextlib import asynccontextmanager

import pytest
import uvloop

from tests.kernel.namespaces import netns
from weave_netlink.listener import Listener
from weave_netlink.nftables import Kind, Messages
from weave_netlink.socket import NETLINK_NETFILTER
from weave_netlink.transactions import TransactionSocket
from weave_nftables.keeper import Keeper
from weave_nftables.monitor import GROUPS, LOST, Monitor
from weave_nftables.snapshot import snapshot
from weave_runtime.tasks import retried
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

pytestmark = pytest.mark.kernel

OTHER = "add table ip other; delete table ip other"


@pytest.fixture
def space():
    with netns("keeper") as made:
        yield made


@pytest.fixture
async def monitor(space):
    with space.call(Monitor) as made:
        yield made


class Owner:
    """Wants a table with one chain. `calls` has the argument of each comparison."""

    def __init__(self, kernel, name):
        self.kernel, self.messages = kernel, Messages(name)
        self.calls, self.refusals = [], 0
        self.proceeds = asyncio.Event()
        self.proceeds.set()
        self._write()

    def read(self):
        return snapshot(self.kernel, self.messages, Kind.GET_CHAIN, Kind.GET_RULE)

    async def restore(self, changed_at):
        self.calls.append(changed_at)
        is_right = self.read() == self._written
        await self.proceeds.wait()
        if self.refusals:
            self.refusals -= 1
            raise OSError(errno.ENOMEM, "no memory")
        if is_right:
            return []
        self._write()
        return ["the table"]

    def _write(self):
        table = self.messages.table()
        self.kernel.commit([table, self.messages.delete_table(), table, self.messages.chain("c")])
        self._written = self.read()


@asynccontextmanager
async def kept(space, monitor, name="kept", **options):
    with space.call(TransactionSocket) as kernel:
        owner = Owner(kernel, name)
        options.setdefault("own_ports", lambda: {kernel.port})
        keeper = Keeper(monitor, [f"inet {name}"], owner.restore, **options)
        task = asyncio.create_task(keeper.run())
        try:
            await eventually(lambda: owner.calls)
            yield owner, keeper
        finally:
            await cancel_until_done(task)


@pytest.mark.parametrize(
    "damage",
    [
        "flush ruleset",
        "delete chain inet kept c",
        "add rule inet kept c drop",
        "add table inet kept { flags dormant; }",
        "flush ruleset; add table inet kept; add chain inet kept c",
    ],
)
async def test_damage_is_repaired_at_its_event(space, monitor, damage, caplog):
    async with kept(space, monitor) as (owner, keeper):
        whole, before = space.run("nft", "list ruleset"), time.monotonic()

        space.run("nft", damage)

        await eventually(lambda: keeper.repairs == 1)
        assert space.run("nft", "list ruleset") == whole
        assert owner.calls[0] is None
        assert before < owner.calls[1] < time.monotonic()
    assert caplog.messages == ["repaired: the table"]


async def test_own_changes_and_those_of_other_tables_cause_no_comparison(space, monitor):
    async with kept(space, monitor) as (owner, keeper):
        owner.kernel.commit([owner.messages.chain("own")])
        space.run("nft", f"{OTHER}; add table ip kept; add table inet kept2")
        space.run("nft", "add chain inet kept2 kept")

        monitor.poll()

        assert keeper.changed_at is None


async def test_tables_share_a_monitor_and_can_join_later(space, monitor):
    async with kept(space, monitor) as (_, first):
        space.run("nft", "flush ruleset")
        await eventually(lambda: first.repairs == 1)

        async with kept(space, monitor, "later") as (_, second):
            space.run("nft", "flush ruleset")

            await eventually(lambda: (first.repairs, second.repairs) == (2, 1))


async def test_change_during_a_comparison_causes_another_one(space, monitor):
    async with kept(space, monitor) as (owner, keeper):
        owner.proceeds.clear()
        comparison = asyncio.create_task(keeper.check())
        await eventually(lambda: len(owner.calls) == 2)

        space.run("nft", "flush ruleset")
        await eventually(lambda: keeper.changed_at)
        owner.proceeds.set()

        assert await comparison == []
        await eventually(lambda: keeper.repairs)


async def test_failure_is_reported_and_the_repair_is_repeated(space, monitor, monkeypatch):
    monkeypatch.setattr(retried, "PATIENCE_S", 0)
    text = "cannot restore the nftables table inet kept: [Errno 12] no memory"
    async with kept(space, monitor) as (owner, keeper):
        owner.refusals = 1000

        space.run("nft", "flush ruleset")

        await eventually(lambda: text in retried.failures())
        owner.refusals = 0
        await eventually(lambda: keeper.repairs)
        assert text not in retried.failures()
        assert len(set(owner.calls[1:])) == 1


async def test_interval_finds_damage_without_an_event(space, monitor):
    async with kept(space, monitor, interval_s=lambda: 0.01) as (owner, keeper):
        owner.kernel.commit([owner.messages.delete_table()])

        await eventually(lambda: keeper.repairs)

        assert set(owner.calls) == {None}


def test_table_is_repaired_during_and_after_a_loss_of_events(space):
    """uvloop forgets a socket that has lost events."""

    async def overrun():
        small, ports = space.call(lambda: Listener(NETLINK_NETFILTER, GROUPS, 1)), []
        with Monitor(small) as monitor, monitor.watch(["inet kept"], ports.append):
            async with kept(space, monitor) as (_, keeper):
                for script in [OTHER] * 20 + ["flush ruleset"]:
                    space.run("nft", script)
                await eventually(lambda: keeper.repairs == 1)
                assert LOST in ports

                space.run("nft", "flush ruleset")

                await eventually(lambda: keeper.repairs == 2)

    uvloop.run(overrun())


async def test_observer_gets_the_events_of_foreign_tables(space, monitor):
    events, others = [], []
    kinds = Kind.NEW_CHAIN, Kind.NEW_RULE
    with monitor.observe(kinds, events.extend), monitor.observe((), others.append):
        space.run(
            "nft",
            "add table ip6 t; add chain ip6 t plain;"
            "add chain ip6 t base { type filter hook forward priority 0; };"
            'add rule ip6 t base accept comment "mine"',
        )
        with space.call(TransactionSocket) as kernel:
            kernel.commit([Messages("u").table(), Messages("u").chain("c")])

    assert [each[:5] for each in events] == [
        (Kind.NEW_CHAIN, "ip6", "t", "plain", False),
        (Kind.NEW_CHAIN, "ip6", "t", "base", True),
        (Kind.NEW_RULE, "ip6", "t", "base", False),
        (Kind.NEW_CHAIN, "inet", "u", "c", False),
    ]
    assert b"mine" in events[2].payload
    assert events[2].port != events[3].port == kernel.port
    assert list(map(list, others)) == [[]]


async def test_name_without_a_family_is_refused(monitor):
    with pytest.raises(ValueError, match="'weave' is not a family and the name of a table"):
        monitor.watch(["weave"], print)
