"""A policy that the kernel refuses fails alone. Here its transaction is too long for the socket."""

from __future__ import annotations

from datetime import timedelta
from socket import SO_SNDBUF

import pytest

from tests import large_policies as large
from tests.kernel.policies.rig import CLOSED, DB, FROM_WEB, OTHER, WEB, Rig, admit
from weave_netlink import transactions
from weave_netlink.buffers import set_buffer
from weave_runtime.testing.waiting import eventually

pytestmark = pytest.mark.kernel

[TOO_LONG] = large.blocks(20_000, None)
LISTED = large.block(1).removesuffix("/32")
GROUP = "/apis/policy.networking.k8s.io/v1beta1"


@pytest.fixture(autouse=True)
def small_socket(monkeypatch):
    monkeypatch.setattr(transactions, "_SEND_BYTES", 256 << 10)


def problems(made):
    return {ref.name: each.texts[0] for ref, each in made.cluster.policies.problems.items()}


@pytest.mark.parametrize("is_there_at_the_start", [False, True])
async def test_other_policies_and_new_pods_are_served(rig: Rig, is_there_at_the_start):
    await rig.put_policy("small", CLOSED | FROM_WEB)
    if is_there_at_the_start:
        await rig.put_policy("long", TOO_LONG | CLOSED)
    async with rig.service() as made:
        await admit(made, "db", DB)

        await rig.put_policy("long", TOO_LONG | CLOSED)
        await rig.put_policy("later", {"podSelector": {"matchLabels": {"app": "other"}}})
        await rig.until(WEB, OTHER, passes=False)
        await admit(made, "web", WEB)

        assert await rig.passes(WEB, DB)
        assert not await rig.passes(LISTED, DB)
        assert not made.not_ready()
        assert list(problems(made)) == ["long"]
        event = await rig.event("WeavePolicyProblem")
    assert event["involvedObject"]["name"] == "long"
    assert "the kernel of a node does not take it (Message too long)" in event["message"]


async def test_refused_deny_rule_closes_its_pods_and_no_others(rig: Rig):
    networks = [peer["ipBlock"]["cidr"] for peer in TOO_LONG["ingress"][0]["from"]]
    spec = {"tier": "Admin", "priority": 1, "subject": {"pods": CLOSED}}
    spec["egress"] = [{"action": "Deny", "to": [{"networks": networks}]}]
    await rig.api.put(GROUP, {})
    async with rig.service() as made:
        await admit(made, "db", DB)

        await rig.api.put(f"{GROUP}/clusternetworkpolicies/long", {"spec": spec})

        await rig.until(DB, LISTED, passes=False)
        assert await rig.passes(WEB, LISTED)
        assert problems(made)["long"].endswith("it denies all egress of its pods")


async def test_policy_takes_effect_when_the_kernel_takes_it_again(rig: Rig):
    async with rig.service(verify_interval=timedelta(seconds=0.2)) as made:
        await admit(made, "db", DB)
        await rig.put_policy("long", TOO_LONG | CLOSED)
        await eventually(lambda: "long" in problems(made))

        await made.writer.look(lambda table: set_buffer(table._socket._socket, SO_SNDBUF, 8 << 20))

        await rig.until(LISTED, DB, passes=True)
        assert not problems(made)
