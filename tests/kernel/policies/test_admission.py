"""Policies of a pod apply from its admission to its removal, also without the API server."""

from __future__ import annotations

import asyncio
import errno

import pytest

from tests.kernel.policies.rig import CLOSED, CORE, DB, OTHER, WEB, Rig, admit, key
from weave_cni_shim.clients.services import CALL_S
from weave_model.attachment import Workload
from weave_model.errors import Aborted
from weave_model.prefix import Prefix
from weave_npc.config import Unknown
from weave_policy.facts import Pod, PodKey
from weave_runtime.store import StoreError
from weave_runtime.store.sqlite import SqliteBackend

pytestmark = pytest.mark.kernel


async def test_pod_keeps_its_policies_until_it_is_retired(rig: Rig) -> None:
    """A pod can be deleted by force while it still runs, and a new pod can get its name."""
    await rig.put_policy("closed", CLOSED)
    async with rig.service() as made:
        await admit(made, "db", DB)
        path = f"{CORE}/namespaces/shop/pods/db"
        item = rig.api.objects[path]
        await rig.api.delete(path)
        await rig.api.put(path, {**item, "metadata": {"namespace": "shop", "uid": "another"}})
        await admit(made, "web", WEB)
        assert not await rig.passes(OTHER, DB)
    async with rig.service() as made:
        await admit(made, "web", WEB)
        assert not await rig.passes(OTHER, DB)

        await made.retire(key("db"))
        await made.writer.settled()

        assert await rig.passes(OTHER, DB)


async def test_policies_end_with_a_pod_that_is_removed_before_all_objects_are_known(
    rig: Rig,
) -> None:
    await rig.put_policy("closed", CLOSED)
    async with rig.service() as made:
        await admit(made, "db", DB)
    rig.api.is_away = True
    rig.api.cut()

    async with rig.service() as made:
        await made.retire(key("db"))
        await rig.delete_pod("db")
        rig.api.is_away = False
        await admit(made, "web", WEB)

        assert await rig.passes(OTHER, DB)


async def test_repeated_removal_is_stored_after_a_full_disk(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_: object) -> None:
        raise OSError(errno.ENOSPC, "no space left on device")

    async with rig.service() as made:
        await admit(made, "db", DB)
        with monkeypatch.context() as patch:
            patch.setattr(SqliteBackend, "write", refuse)
            with pytest.raises(StoreError):
                await made.retire(key("db"))

        await made.retire(key("db"))

    for name in ("db", "other"):
        await rig.delete_pod(name)
    async with rig.service() as made:
        await admit(made, "web", WEB)
        assert len(made.pods.directory.own.interfaces.all) == 1


async def test_admission_that_its_removal_has_overtaken_changes_nothing(rig: Rig) -> None:
    """A runtime can end an ADD while npc still asks the API server for the pod."""
    await rig.put_policy("closed", CLOSED)
    async with rig.service() as made:
        await admit(made, "web", WEB)
        for name in ("db", "other"):
            known = made.pods.directory
            known.changed("n1", Pod(PodKey("shop", name)), known.own.version, is_deleted=True)
        await made.writer.settled()
        late = asyncio.ensure_future(
            made.admit(key("db"), Workload("shop", "db", "uid-db"), (Prefix.parse(DB),))
        )
        await asyncio.sleep(0)

        await made.retire(key("db"))
        with pytest.raises(Aborted):
            await late

        assert len(made.pods.directory.own.interfaces.all) == 1
        assert await rig.passes(OTHER, DB)


@pytest.mark.parametrize("fault", ["is_away", "hangs"])
async def test_unknown_pod_starts_without_an_api_server_where_no_policy_can_select_it(
    rig: Rig, fault: str
) -> None:
    async with rig.service() as made:
        await admit(made, "db", DB)
        setattr(rig.api, fault, True)
        rig.api.cut()

        # cni-shim waits no longer.
        async with asyncio.timeout(CALL_S):
            await admit(made, "new", "10.1.0.9")

        assert await rig.passes(WEB, "10.1.0.9")
        setattr(rig.api, fault, False)
        rig.api.cut()
        await rig.put_policy("closed", {"podSelector": {}})
        await rig.put_pod("new", "new")
        await rig.until(WEB, "10.1.0.9", passes=False)


@pytest.mark.parametrize("answer", [Unknown.ISOLATE, Unknown.OPEN])
async def test_unknown_pod_without_an_api_server_starts_as_configured(
    rig: Rig, answer: Unknown
) -> None:
    await rig.put_policy("closed", CLOSED)
    async with rig.service(unknown_pods=answer) as made:
        await admit(made, "db", DB)
        rig.api.is_away = True
        rig.api.cut()

        await admit(made, "new", "10.1.0.9")

        assert await rig.passes(WEB, "10.1.0.9") is (answer is Unknown.OPEN)
        rig.api.is_away = False
        await rig.put_pod("new", "new")
        await rig.until(WEB, "10.1.0.9", passes=True)
