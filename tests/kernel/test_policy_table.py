"""Policies in the kernel: the table equals the model, and packets get the
verdict of the API's rules."""

from __future__ import annotations

import re
import socket
from collections.abc import Iterator
from random import Random

import pytest

from services.npc.tests.core.clusters import (
    NODES,
    apply,
    events,
    incomplete_cluster,
    random_cluster,
    random_flow,
)
from services.npc.tests.core.oracle import Cluster, allows
from tests.kernel.policy_host import PolicyHost, policy_host
from weave_model.prefix import Prefix
from weave_netlink.nftables import expression
from weave_npc.core.enforcement.compiler import DROPPED
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.enforcement.rules import rule_text
from weave_npc.core.enforcement.table import diff
from weave_npc.kernel import base, features
from weave_npc.kernel.table import PolicyTable
from weave_policy.facts import Pod, PodKey
from weave_policy.network_policy import parse_network_policy
from weave_policy.policy import Direction

pytestmark = pytest.mark.kernel

NODE = NODES[0]
HOST = ["10.9.0.1", "fd09::1"]
CLUSTERS = 100
FLOWS = 3


@pytest.fixture(scope="module")
def host() -> Iterator[PolicyHost]:
    with policy_host(HOST) as made:
        yield made


@pytest.fixture
def table(host: PolicyHost) -> Iterator[PolicyTable]:
    made = host.space.call(PolicyTable)
    made.ensure()
    yield made
    made.remove()
    made.close()


def follow(
    enforcement: Enforcement, table: PolicyTable, rng: Random, before: Cluster, after: Cluster
) -> None:
    """Sends all events between two clusters in several transactions."""
    for kind, name, raw in events(rng, before, after):
        if kind == "pods" and name in before.pods:
            enforcement.retire(PodKey(before.pods[name]["namespace"], name))
        apply(enforcement, kind, name, raw, before)
        if kind == "pods" and raw is not None and raw["node"] == NODE:
            key = PodKey(raw["namespace"], name)
            enforcement.admit(key, tuple(map(Prefix.parse, raw["ips"])))
        if rng.random() < 0.2:
            table.carry_out(enforcement.take_change())
    table.carry_out(enforcement.take_change())


def test_packets_meet_the_policies_of_random_clusters(host: PolicyHost, table: PolicyTable) -> None:
    rng, enforcement, cluster = Random(7), Enforcement(), Cluster()
    denied = 0
    for number in range(CLUSTERS):
        make = random_cluster if number < CLUSTERS / 2 else incomplete_cluster
        before, cluster = cluster, make(rng)
        follow(enforcement, table, rng, before, cluster)
        for _ in range(FLOWS):
            flow = random_flow(rng, cluster)
            if flow[0] in HOST:
                # Packets from the network cannot have a source address of this host.
                continue
            expected = allows(cluster, *flow, NODE)
            assert host.passes(*flow) is expected, f"{flow} in {cluster}"
            denied += not expected

    assert denied > CLUSTERS * FLOWS / 10


def test_read_returns_the_table_of_the_model(table: PolicyTable) -> None:
    rng, enforcement, cluster = Random(8), Enforcement(), Cluster()
    for _ in range(20):
        before, cluster = cluster, incomplete_cluster(rng)
        follow(enforcement, table, rng, before, cluster)

        desired = enforcement.table()
        assert table.read(desired) == desired
        assert table.base_is_right()


def test_nft_lists_the_rules_as_the_model_writes_them(host: PolicyHost, table: PolicyTable) -> None:
    rng, enforcement = Random(9), Enforcement()
    follow(enforcement, table, rng, Cluster(), random_cluster(rng))

    listing = host.space.run("nft", "list", "table", "inet", "weave-npc")

    listed = dict(re.findall(r"chain (\S+) \{\n(.*?)\n\t\}", listing, re.DOTALL))
    chains = enforcement.table().chains
    assert chains
    for name, chain in chains.items():
        assert [line.strip() for line in listed[name].splitlines()] == list(map(rule_text, chain))


def test_nft_lists_the_rules_about_unknown_pods(host: PolicyHost, table: PolicyTable) -> None:
    rng, enforcement, cluster, listing = Random(11), Enforcement(), Cluster(), ""
    while not (" != @pods4" in listing and "ip6 daddr != @nodes6" in listing):
        before, cluster = cluster, incomplete_cluster(rng)
        follow(enforcement, table, rng, before, cluster)
        listing = host.space.run("nft", "list", "table", "inet", "weave-npc")

    for chain in enforcement.table().chains.values():
        assert all(rule_text(rule) in listing for rule in chain)


def test_host_reaches_its_own_isolated_pod(host: PolicyHost, table: PolicyTable) -> None:
    enforcement, pod = Enforcement(), Pod(PodKey("shop", "db"), node=NODE)
    closed = {"metadata": {"namespace": "shop", "name": "closed"}, "spec": {"podSelector": {}}}
    enforcement.put_policy(parse_network_policy(closed).policy)
    enforcement.put_pod(pod)
    enforcement.admit(pod.key, (Prefix.parse("10.1.0.1"),))
    table.carry_out(enforcement.take_change())

    with host.space.call(lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as own:
        own.sendto(b"", ("10.1.0.1", 80))
    dropped = table.counters()[DROPPED[Direction.INGRESS]]

    assert dropped == 0
    assert not host.passes("10.1.0.2", "10.1.0.1", "UDP", 80)
    assert table.counters()[DROPPED[Direction.INGRESS]] == 1


@pytest.mark.parametrize(
    "damage",
    [
        "flush chain inet weave-npc {chain}",
        "insert rule inet weave-npc {chain} accept",
        "flush map inet weave-npc to4",
        "delete table inet weave-npc",
        "flush chain inet weave-npc to-pods",
    ],
)
def test_table_repairs_changes_of_other_programs(
    host: PolicyHost, table: PolicyTable, damage: str
) -> None:
    rng, enforcement = Random(10), Enforcement()
    follow(enforcement, table, rng, Cluster(), random_cluster(rng))
    desired = enforcement.table()
    chain = min(name for name in desired.chains if name.startswith("ingress-"))

    host.space.run("nft", damage.format(chain=chain))

    assert not table.base_is_right() or table.read(desired) != desired
    table.ensure()
    table.carry_out(diff(table.read(desired), desired))
    assert table.base_is_right()
    assert table.read(desired) == desired


def test_table_gives_comments_to_the_rules_of_a_former_release(
    host: PolicyHost, table: PolicyTable, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as former:
        former.setattr(base.BaseChain, "commented", lambda chain: [(r, "") for r in chain.rules])
        table.ensure()
    assert not table.base_is_right()

    table.ensure()

    assert table.base_is_right()
    listing = host.space.run("nft", "list", "table", "inet", "weave-npc")
    assert 'drop comment "network policies do not allow this ingress"' in listing


def test_refused_table_names_the_missing_kernel_feature(
    host: PolicyHost, table: PolicyTable, monkeypatch: pytest.MonkeyPatch
) -> None:
    unknown = expression("weave")
    chains = {**base.chains(), "labels": base.BaseChain((unknown,))}
    monkeypatch.setattr(base, "chains", lambda *_: chains)
    monkeypatch.setitem(features.NEEDED, "an unknown part", features.rule(unknown))

    with pytest.raises(OSError, match="need a kernel with an unknown part: "):
        table.ensure()

    assert features.TABLE not in host.space.run("nft", "list", "tables")
