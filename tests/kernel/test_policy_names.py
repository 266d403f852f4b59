"""The kernel's part of domain names. Pod and resolver are addresses of one loopback device."""

import asyncio
import contextlib
import json
import random
import re
import socket
import struct
import time

import pytest

from services.npc.tests.core.test_answers import GOOD, SERVER
from services.npc.tests.core.test_names_in_the_table import (
    PODS,
    READING,
    enforcing,
    policy,
    random_event,
)
from tests.kernel.namespaces import netns
from tests.waiting import wait_until
from weave_model.prefix import Prefix
from weave_netlink.nftables import expression
from weave_npc.core.enforcement.table import diff
from weave_npc.core.names.lookups import Allowed, Limits, Lookup
from weave_npc.core.names.pace import Pace
from weave_npc.core.names.reader import Reader
from weave_npc.domain_names.answer_listener import AnswerListener
from weave_npc.kernel import answer_queue, answer_rules
from weave_npc.kernel.answer_queue import AnswerQueue
from weave_npc.kernel.table import PolicyTable
from weave_policy.facts import Pod
from weave_runtime.rpc.messages import write_address
from weave_runtime.testing.waiting import eventually

pytestmark = pytest.mark.kernel

KEY = next(iter(PODS))


@pytest.fixture
def node():
    with netns("names") as made:
        for address in (*PODS[KEY], *READING.resolvers):
            made.add_loopback_address(write_address(address))
        yield made


@pytest.fixture
def table(node):
    with contextlib.closing(node.call(PolicyTable)) as made:
        made.ensure()
        yield made


@pytest.fixture
def enforcement(node):
    made = enforcing(READING._replace(has_own_queue=node.call(answer_rules.has_own_queue)))
    made.put_pod(Pod(KEY, {"app": "a"}))
    made.admit(KEY, PODS[KEY])
    made.put_policy(policy("a", ["example.org"]))
    return made


def difference(table, enforcement):
    return diff(table.read(enforcement.table()), enforcement.table())


def test_kernel_lists_the_table_as_it_was_written(node, table, enforcement):
    rng = random.Random(1)
    for now_s in range(25):
        for _ in range(8):
            random_event(enforcement, rng, now_s)
        table.carry_out(enforcement.take_change())
        assert not difference(table, enforcement)

    assert table.lookups()
    assert json.loads(node.run("nft", "-j", "list", "ruleset"))
    assert "invalid" not in node.run("nft", "list", "ruleset").replace("ct state invalid", "")


@pytest.mark.parametrize("has_queue", [True, False])
def test_saved_ruleset_loads(node, table, enforcement, tmp_path, request, has_queue):
    if has_queue and not node.call(answer_rules.has_own_queue):
        reason = "nft lists the target NFQUEUE as the statement `queue`, which this kernel lacks"
        request.applymarker(pytest.mark.xfail(strict=True, reason=reason))
    rng = random.Random(1)
    for now_s in range(25):
        for _ in range(8):
            random_event(enforcement, rng, now_s)
        table.carry_out(enforcement.take_change())
    saved = tmp_path / "saved.nft"
    lines = node.run("nft", "list", "ruleset").splitlines(keepends=True)
    kept = (each for each in lines if has_queue or "queue" not in each.lower())
    saved.write_text("flush ruleset\n" + "".join(kept))

    node.run("nft", "-f", str(saved))
    table.replace(enforcement.table(), enforcement.protected)

    wait_until(lambda: not difference(table, enforcement))


@pytest.mark.parametrize(
    "damage",
    [
        "flush chain inet weave-npc answers-resolvers",
        "flush chain inet weave-npc answers; delete chain inet weave-npc answers",
        "add element inet weave-npc lookups4 { ::1 . 192.0.2.9 . 1 . 2 }",
    ],
)
def test_one_repair_undoes_a_foreign_change(node, table, enforcement, damage):
    table.carry_out(enforcement.take_change())
    node.run("nft", damage)
    assert difference(table, enforcement)

    table.carry_out(difference(table, enforcement))

    assert not difference(table, enforcement)


@pytest.mark.parametrize("first", ["198.18.0.0", "2001:db8::"])
@pytest.mark.parametrize("label", ["storage", f"{'a' * 60}.{'b' * 60}"], ids=["usual", "long"])
@pytest.mark.parametrize("is_repair", [False, True])
def test_transaction_takes_all_lookups_that_a_pod_may_have(
    table, enforcement, first, label, is_repair
):
    enforcement.put_policy(policy("a", ["*.example.org"]))
    table.carry_out(enforcement.take_change())
    lookups, start = enforcement.world.lookups, Prefix.parse(first)
    lookups.limits = Limits()
    count = lookups.limits.addresses
    until_s = {Prefix.host(start.family, start.address + n): 30 for n in range(count)}
    lookups.learn(PODS[KEY][0], f"{label}.eu-west.example.org", until_s)
    enforcement.put_lookups()
    change = enforcement.take_change()

    table.carry_out(difference(table, enforcement) if is_repair else change)

    # While the kernel enlarges the hash table of a set, its list can lack elements.
    wait_until(lambda: len(table.lookups()) == count)


@pytest.mark.parametrize("is_restarted", [False, True])
def test_all_parts_go_with_the_last_name(node, table, enforcement, is_restarted):
    table.carry_out(enforcement.take_change())
    enforcement.put_policy(policy("a", []))
    change = enforcement.take_change()

    table.carry_out(difference(table, enforcement) if is_restarted else change)

    listed = node.run("nft", "list", "ruleset")
    assert not re.findall(r'[ @"](?:too-many-)?answer[s-]|lookups|asking|names4', listed)


def test_kernel_that_refuses_both_forms_of_the_queue_is_named(node, monkeypatch):
    monkeypatch.setattr(answer_rules, "_queue", lambda *_, is_own: expression("unknown"))

    with pytest.raises(OSError, match="neither CONFIG_NFT_QUEUE nor"):
        node.call(answer_rules.has_own_queue)


class Ends:
    """The sockets of a pod and its resolver, and a listener whose writer waits for `may_write`."""

    def __init__(self, table, enforcement, stack, index):
        self.may_write = asyncio.Event()
        self._table, self._enforcement = table, enforcement
        lookups = enforcement.world.lookups
        self.reader = Reader(
            lookups, lambda _: False, cluster_domain="a", grace_s=9, answers_per_s=999
        )
        self.listener = AnswerListener(AnswerQueue(READING.queue), self.reader, self._write)
        self.listener.resolvers = READING.resolvers
        table.carry_out(enforcement.take_change())
        self.family = (socket.AF_INET, socket.AF_INET6)[index]
        self.server = write_address(READING.resolvers[index]), 53
        self.client = write_address(PODS[KEY][index]), 4000
        self.pod, self.resolver = (
            stack.enter_context(socket.socket(self.family, socket.SOCK_DGRAM)) for _ in range(2)
        )
        self.resolver.bind(self.server)
        self.pod.bind(self.client)
        self.pod.connect(self.server)
        self.pod.setblocking(False)
        # The pod's policy has no rule for DNS, but the node's own packets pass.
        self.pod.send(b"?")

    async def _write(self):
        await self.may_write.wait()
        self._enforcement.put_lookups()
        self._table.carry_out(self._enforcement.take_change())

    def answer(self, message=GOOD):
        self.resolver.sendto(message, self.client)

    async def received(self):
        async with asyncio.timeout(10):
            return await asyncio.get_running_loop().sock_recv(self.pod, 65535)


@pytest.fixture
def run(node, table, enforcement):
    async def beside_listener(scene, index):
        with contextlib.ExitStack() as stack:
            ends = Ends(table, enforcement, stack, index)
            listening = asyncio.create_task(ends.listener.run())
            await asyncio.sleep(0)
            try:
                await scene(ends)
            finally:
                listening.cancel()
                await asyncio.wait([listening])

    return lambda scene, index=0: node.call(lambda: asyncio.run(beside_listener(scene, index)))


@pytest.mark.parametrize("index", [0, 1], ids=["IPv4", "IPv6"])
@pytest.mark.parametrize("loses_queue", [False, True])
def test_answer_comes_after_its_address(node, table, run, index, loses_queue):
    node.run("nft", "table ip gone { chain a { type filter hook input priority 0; }; }")

    async def scene(ends):
        ends.answer()
        if loses_queue:
            node.run("nft", "delete table ip gone")
        ends.may_write.set()

        assert await ends.received() == GOOD
        assert [each.lookup.address for each in table.lookups()] == [SERVER]
        assert ends.listener.sent_again == loses_queue

    run(scene, index)


def test_answer_in_the_quiet_second_waits_outside_the_queue(node, table, run, monkeypatch):
    monkeypatch.setattr(Pace, "delay_s", lambda *_: 0.3)

    async def scene(ends):
        ends.may_write.set()
        ends.answer()
        await eventually(lambda: ends.reader.answers)
        queues = node.run("cat", "/proc/net/netfilter/nfnetlink_queue").splitlines()
        assert ([each.split()[2] for each in queues], table.lookups()) == (["0", "0"], [])

        assert await ends.received() == GOOD
        assert table.lookups()

    run(scene)


@pytest.mark.nightly
def test_answer_waits_for_a_writer_that_compares_large_sets(table, run):
    async def scene(ends):
        ends.answer()
        asyncio.get_running_loop().call_later(1.5, ends.may_write.set)

        assert await ends.received() == GOOD
        assert (len(table.lookups()), ends.listener.late) == (1, 0)

    run(scene)


def test_answer_goes_on_if_the_writer_hangs(table, run, monkeypatch):
    monkeypatch.setattr("weave_npc.domain_names.answer_listener.HOLD_S", 0.5)

    async def scene(ends):
        start_s = time.monotonic()
        ends.answer()

        assert await ends.received() == GOOD
        assert time.monotonic() - start_s > 0.45
        assert (table.lookups(), ends.listener.late) == ([], 1)

    run(scene)


def test_later_segment_does_not_overtake_the_segment_that_waits(table, run):
    async def scene(ends):
        loop = asyncio.get_running_loop()
        with socket.create_server(ends.server) as listening, socket.socket() as near:
            near.setblocking(False)
            near.bind(ends.client)
            await loop.sock_connect(near, ends.server)
            with listening.accept()[0] as far:
                far.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                far.sendall(struct.pack(">H", len(GOOD)) + GOOD)
                far.sendall(b"\0")

                await eventually(lambda: ends.listener.late >= 2)

    run(scene)


def test_lookups_of_the_first_format_are_adopted(node, table):
    node.run(
        "nft",
        "add set inet weave-npc lookups4 { type ipv6_addr . ipv4_addr . mark . mark; }; "
        'add element inet weave-npc lookups4 { ::ffff:10.32.0.2 . 192.0.2.1 . 1 . 2 comment "open '
        'a.org", fd00::2 . 192.0.2.1 . 3 . 4 comment "expired b.org" }',
    )

    assert set(table.lookups()) == {
        Allowed(Lookup(Prefix.parse("10.32.0.2"), "a.org", SERVER), is_open=True),
        Allowed(Lookup(Prefix.parse("fd00::2"), "b.org", SERVER), is_open=False),
    }


@pytest.mark.nightly
def test_answers_pass_unread_while_the_event_loop_is_blocked(run):
    async def scene(ends):
        ends.may_write.set()
        time.sleep(answer_rules.LEASE_S + 0.1)  # noqa: ASYNC251 - the fault
        ends.answer()
        assert ends.pod.recv(512) == GOOD

        await eventually(lambda: ends.answer() or ends.reader.answers)

    run(scene)


def test_kernel_queues_no_more_than_the_limit_of_a_pod(table, run):
    async def scene(ends):
        for _ in range(1000):
            ends.answer()

        unread = table.counters()[answer_rules.COUNTER]
        assert 500 < unread <= 1000 - 2 * READING.answers_per_s

    run(scene)


def test_new_limit_applies_to_a_pod_that_is_at_the_old_one(table, enforcement, run):
    async def scene(ends):
        for _ in range(300):
            ends.answer()
        before = table.counters()[answer_rules.COUNTER]
        enforcement.put_reading(enforcement.table().reading._replace(answers_per_s=1000))
        table.carry_out(enforcement.take_change())

        for _ in range(300):
            ends.answer()

        assert table.counters()[answer_rules.COUNTER] == before > 0

    run(scene)


@pytest.mark.parametrize("index", [0, 1], ids=["IPv4", "IPv6"])
def test_answers_that_wait_do_not_fill_the_socket_of_a_cache_on_the_node(
    node, enforcement, run, index
):
    """A queued packet counts against its sender's buffer, however long npc hangs."""
    enforcement.put_reading(
        READING._replace(answers_per_s=1000, has_own_queue=node.call(answer_rules.has_own_queue))
    )

    async def scene(ends):
        ends.resolver.setblocking(False)
        for _ in range(1000):
            ends.answer()

        assert ends.pod.recv(512) == GOOD

    run(scene, index)


def test_full_queue_loses_no_answer_and_ends_the_reading_of_streams(table, run, monkeypatch):
    monkeypatch.setattr(answer_queue, "_BUFFER_BYTES", 8192)

    async def scene(ends):
        ends.may_write.set()
        loop = asyncio.get_running_loop()
        with socket.create_server(ends.server) as listening, socket.socket() as near:
            near.setblocking(False)
            near.bind(ends.client)
            await loop.sock_connect(near, ends.server)
            with listening.accept()[0] as far:
                for _ in range(50):
                    ends.answer(b"x" * 20)
                assert [await ends.received() for _ in range(50)] == [b"x" * 20] * 50

                far.sendall(struct.pack(">H", len(GOOD)) + GOOD)

                assert (await loop.sock_recv(near, 512))[2:] == GOOD
                assert table.lookups() == []

    run(scene)
