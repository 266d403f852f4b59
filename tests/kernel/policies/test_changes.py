"""Packets follow changes of policies, labels and pods."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import pytest

from tests.kernel.policies.rig import (
    CLOSED,
    CORE,
    DB,
    FROM_WEB,
    NETWORKING,
    OTHER,
    WEB,
    Rig,
    admit,
    key,
)
from tests.kernel.policy_host import PolicyHost
from weave_model.attachment import Workload
from weave_model.errors import NotReady
from weave_model.prefix import Prefix
from weave_npc.config import PodSource
from weave_runtime.testing.waiting import eventually

pytestmark = pytest.mark.kernel


async def test_pod_is_isolated_when_admit_returns(rig: Rig) -> None:
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    async with rig.service() as made:
        before = await rig.passes(OTHER, DB)

        await admit(made, "db", DB)

        assert before
        assert not await rig.passes(OTHER, DB)
        assert await rig.passes(WEB, DB)


async def test_policies_are_in_the_kernel_before_a_new_pod_starts(rig: Rig) -> None:
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    await rig.delete_pod("db")
    async with rig.service() as made:
        await admit(made, "web", WEB)
        before = listed(rig.host)

        await rig.put_pod("late", "db")

        await eventually(lambda: "pods4-" in listed(rig.host))
        assert "pods4-" not in before


def listed(host: PolicyHost) -> str:
    return host.space.run("nft", "list", "table", "inet", "weave-npc")


async def test_verdict_follows_policies_and_labels(rig: Rig) -> None:
    async with rig.service() as made:
        await admit(made, "db", DB)
        await rig.until(OTHER, DB, passes=True)

        await rig.put_policy("closed", CLOSED | FROM_WEB)
        await rig.until(OTHER, DB, passes=False)
        await rig.put_pod("other", "web", OTHER)
        await rig.until(OTHER, DB, passes=True)
        await rig.put_pod("other", "other", OTHER)
        await rig.until(OTHER, DB, passes=False)
        await rig.api.delete(f"{NETWORKING}/namespaces/shop/networkpolicies/closed")
        await rig.until(OTHER, DB, passes=True)


async def test_node_that_reads_in_the_mesh_watches_only_its_own_pods(
    rig: Rig, tmp_path: Path
) -> None:
    async with rig.service(pod_source=PodSource.MESH, run_dir=tmp_path) as made:
        async with asyncio.timeout(20):
            while "API server" in made.not_ready():  # noqa: ASYNC110 - as a probe asks
                await asyncio.sleep(0.02)

        assert made.not_ready() == "waiting for ipam to report the address ring"
        asked = [each for each in rig.api.requests if "/pods?" in each]
        assert asked
        assert all("spec.nodeName%3Dn1" in each for each in asked)


async def test_completed_pod_no_longer_matches_policies(rig: Rig) -> None:
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    async with rig.service() as made:
        await admit(made, "db", DB)
        await rig.until(WEB, DB, passes=True)
        path = f"{CORE}/namespaces/shop/pods/web"
        item = rig.api.objects[path]

        await rig.api.put(path, {**item, "status": {**item["status"], "phase": "Succeeded"}})

        await rig.until(WEB, DB, passes=False)


async def test_policies_apply_while_the_service_and_the_api_are_unreachable(rig: Rig) -> None:
    await rig.put_policy("closed", CLOSED | FROM_WEB)
    async with rig.service() as made:
        await admit(made, "db", DB)
    rig.api.is_away = True
    rig.api.cut()

    async with rig.service() as made:
        assert "pods" in made.not_ready()
        with pytest.raises(NotReady):
            await made.admit(key("web"), Workload("shop", "web", "uid-web"), (Prefix.parse(WEB),))
        assert not await rig.passes(OTHER, DB)
        assert await rig.passes(WEB, DB)

        rig.api.is_away = False
        await admit(made, "web", WEB)
        assert not await rig.passes(OTHER, DB)


async def test_policies_apply_to_running_pods_that_npc_has_not_admitted(rig: Rig) -> None:
    """Policies were turned on later, or the state is lost."""
    await rig.put_policy("closed", CLOSED | FROM_WEB)

    async with rig.service() as made:
        await made.writer.settled()

        assert not await rig.passes(OTHER, DB)
        assert await rig.passes(WEB, DB)


async def test_nothing_is_enforced_after_policies_are_turned_off(rig: Rig) -> None:
    await rig.put_policy("closed", CLOSED)
    async with rig.service() as made:
        await admit(made, "db", DB)
    options = ["--kube-node", "n1", "--state-dir", str(rig.folder), "--run-dir", str(rig.run_dir)]

    before = await rig.passes(OTHER, DB)
    command = [sys.executable, "-m", "weave_npc", "--turned-off", *options]
    await asyncio.to_thread(rig.host.space.run, *command)

    assert not before
    assert await rig.passes(OTHER, DB)
    assert not list(rig.folder.iterdir())
    assert not list((rig.run_dir / "policies").iterdir())
