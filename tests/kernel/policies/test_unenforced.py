"""Policy objects that npc does not enforce are in the status, the log and an Event."""

from __future__ import annotations

import pytest

from weave.npc.v1 import npc_pb2
from weave_npc.policies import unenforced
from weave_npc.service.service import NpcService
from weave_runtime.testing.waiting import eventually

pytestmark = pytest.mark.kernel


async def define(api, version, kind):
    """Serves a kind with one object. Returns the path of its list."""
    name, path = kind.lower().replace("policy", "policies"), f"{unenforced.GROUP}/{version}"
    await api.put(unenforced.GROUP, {"versions": [{"groupVersion": path.removeprefix("/apis/")}]})
    await api.put(
        path, {"resources": [{"name": n, "kind": kind} for n in (name, f"{name}/status")]}
    )
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "transit": []}
    await api.put(f"{path}/{name}", {"items": [{"metadata": {"name": "shut"}, "spec": spec}]})
    return f"{path}/{name}"


@pytest.mark.parametrize(
    ("version", "kind", "words"),
    [
        ("v2", "ClusterNetworkPolicy", "v2 is not enforced"),
        ("v1beta1", "ClusterNetworkPolicy", "unknown field 'transit'"),
        ("v1alpha1", "AdminNetworkPolicy", "v1alpha1 is not enforced"),
        ("v1alpha1", "BaselineAdminNetworkPolicy", "v1alpha1 is not enforced"),
        ("v1alpha2", "ClusterNetworkPolicy", "unknown field 'transit'"),
    ],
)
async def test_object_that_is_not_enforced_is_reported(rig, caplog, version, kind, words):
    await define(rig.api, version, kind)

    async with rig.service() as made:
        event = await rig.event("WeavePolicyProblem")
        status = await NpcService(made).GetStatus(npc_pb2.GetStatusRequest(), None)

    [problem] = status.problems
    assert problem.policy == f"{kind} shut"
    assert event["involvedObject"]["apiVersion"].endswith(version)
    assert all(words in text for text in (problem.texts[0], event["message"], caplog.text))


async def test_report_follows_the_objects(rig, monkeypatch):
    monkeypatch.setattr(unenforced, "LOOK_S", 0.01)
    async with rig.service() as made:
        problems = made.cluster.policies.problems
        path = await define(rig.api, "v1alpha1", "AdminNetworkPolicy")
        await eventually(lambda: "shut" in str(problems))

        await rig.api.delete(path)
        await eventually(lambda: "cannot list adminnetworkpolicies" in str(problems))

        await rig.api.put(path, {"items": []})
        await eventually(lambda: not problems)
