"""Policies for a DNS Service behind IPVS: its answers count, and its pod is the destination."""

import asyncio
import contextlib
import socket
from dataclasses import replace

import pytest

from services.npc.tests.core.test_answers import GOOD, SERVER
from services.npc.tests.core.test_names_in_the_table import PODS, READING, enforcing, policy
from tests.kernel.namespaces import join, netns
from weave_npc.core.enforcement.compiler import DROPPED
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.names.reader import Reader
from weave_npc.domain_names.answer_listener import AnswerListener
from weave_npc.kernel import answer_rules
from weave_npc.kernel.answer_queue import AnswerQueue
from weave_npc.kernel.table import PolicyTable
from weave_policy.facts import Pod
from weave_policy.network_policy import parse_network_policy
from weave_policy.policy import Action, Direction, Rule

SERVICE, BACKEND, CLIENT = "10.96.0.10", "10.33.0.1", "10.32.0.1"


@contextlib.contextmanager
def behind_ipvs():
    with netns("node") as node, netns("pod") as pod, netns("dns") as dns:
        for space, device, address in ((pod, "vethwepl1", CLIENT), (dns, "vethwepl2", BACKEND)):
            join(node, space, device, "eth0")
            node.run("ip", "address", "add", f"{address}00/24", "dev", device)
            space.run("ip", "address", "add", f"{address}/24", "dev", "eth0")
            space.run("ip", "route", "add", "default", "via", f"{address}00")
        node.set_sysctl("net/ipv4/ip_forward", "1")
        node.run("ip", "address", "add", SERVICE, "dev", "lo")
        node.run("ipvsadm", "-A", "-u", f"{SERVICE}:53", "-s", "rr")
        node.run("ipvsadm", "-a", "-u", f"{SERVICE}:53", "-r", f"{BACKEND}:53", "-m")
        node.set_sysctl("net/ipv4/vs/conntrack", "1")
        with (
            pod.call(lambda: socket.socket(type=socket.SOCK_DGRAM)) as near,
            dns.call(lambda: socket.socket(type=socket.SOCK_DGRAM)) as far,
            contextlib.closing(node.call(PolicyTable)) as table,
        ):
            far.bind((BACKEND, 53))
            near.connect((SERVICE, 53))
            yield node, table, near, far


def test_answer_through_ipvs_opens_its_address():
    with behind_ipvs() as (node, table, near, far):
        found = node.call(lambda: asyncio.run(look_up(table, near, far)))

        assert found == GOOD
        assert [each.lookup.address for each in table.lookups()] == [SERVER]
        assert node.call(answer_rules.has_own_queue)


@pytest.mark.parametrize("allowed", [BACKEND, SERVICE])
def test_strict_egress_judges_the_pod_behind_a_service(allowed):
    enforcement, key = Enforcement(strict_node_egress=True), next(iter(PODS))
    spec = {"podSelector": {}, "egress": [{"to": [{"ipBlock": {"cidr": f"{allowed}/32"}}]}]}
    raw = {"metadata": {"namespace": key.namespace, "name": "dns"}, "spec": spec}
    enforcement.put_policy(parse_network_policy(raw).policy)
    enforcement.put_pod(Pod(key))
    enforcement.admit(key, PODS[key])
    with behind_ipvs() as (_, table, near, far):
        table.ensure()
        table.carry_out(enforcement.take_change())

        near.send(b"?")

        assert table.counters()[DROPPED[Direction.EGRESS]] == (allowed != BACKEND)
        if allowed == BACKEND:
            for each in (near, far):
                each.settimeout(20)
            far.sendto(b"!", far.recvfrom(1)[1])
            assert near.recv(1) == b"!"


async def look_up(table, near, far):
    enforcement, key, named = enforcing(), next(iter(PODS)), policy("a", ["example.org"])
    enforcement.put_pod(Pod(key, {"app": "a"}))
    enforcement.admit(key, PODS[key])
    enforcement.put_policy(replace(named, egress=(named.egress[0], Rule(Action.ACCEPT))))

    async def write():
        enforcement.put_lookups()
        table.carry_out(enforcement.take_change())

    def exchange():
        near.settimeout(20)
        far.settimeout(20)
        near.send(b"?")
        far.sendto(GOOD, far.recvfrom(1)[1])
        return near.recv(512)

    options = {"cluster_domain": "a", "grace_s": 9, "answers_per_s": 9}
    reader = Reader(enforcement.world.lookups, lambda _: False, **options)
    listening = asyncio.create_task(AnswerListener(AnswerQueue(READING.queue), reader, write).run())
    table.ensure()
    await write()
    try:
        return await asyncio.to_thread(exchange)
    finally:
        listening.cancel()
        await asyncio.wait([listening])
