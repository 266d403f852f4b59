"""Policy objects that npc does not enforce are in the status, the log and an Event."""

from __future__ import annotations

import pytest

from tests.kernel.policies.rig import CLOSED
from weave.npc.v1 import npc_pb2
from weave_kubernetes.testing.foreign import (
    CALICO_V1,
    CILIUM_V2,
    define_cluster_policies,
    delete_definition,
    put_foreign,
)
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


@pytest.mark.parametrize(
    ("version", "plural", "name", "about"),
    [
        (CALICO_V1, "globalnetworkpolicies", "vault", "GlobalNetworkPolicy (Calico)"),
        (CALICO_V1, "networkpolicies", "shop/db", "NetworkPolicy (Calico)"),
        (CILIUM_V2, "ciliumnetworkpolicies", "shop/db", "CiliumNetworkPolicy (Cilium)"),
    ],
)
async def test_policy_of_another_network_is_reported(rig, version, plural, name, about):
    await put_foreign(rig.api, version, plural, name)
    await rig.put_policy("db", CLOSED)

    async with rig.service() as made:
        event = await rig.event("WeavePolicyProblem")
        [problem] = [each for each in NpcService(made).problems() if each.kind == "policy"]

    assert problem.cause == f"{about}: weave-net does not enforce {name}"
    assert problem.remedy.startswith("Rewrite them as NetworkPolicy or ClusterNetworkPolicy")
    assert name in event["message"]


@pytest.mark.parametrize(("node", "kinds"), [("n1", 1), ("n2", 2)])
async def test_policies_of_cilium_are_left_to_its_agent_on_this_node(rig, node, kinds):
    await put_foreign(rig.api, CALICO_V1, "globalnetworkpolicies", "vault")
    await put_foreign(rig.api, CILIUM_V2, "ciliumnetworkpolicies", "shop/db")
    agent = {
        "metadata": {"namespace": "kube-system", "labels": {"k8s-app": "cilium"}},
        "spec": {"containers": [{}], "nodeName": node, "hostNetwork": True},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    }
    await rig.api.put("/api/v1/namespaces/kube-system/pods/cilium-a", agent)

    async with rig.service() as made:
        await eventually(lambda: made.cluster.policies.problems)

    assert len(made.cluster.policies.problems) == kinds


async def test_policies_that_vanish_with_their_crd_are_reported_until_it_is_back(rig):
    def causes(made):
        return [each.cause for each in NpcService(made).problems() if each.kind == "policies-lost"]

    await define_cluster_policies(rig.api, "shut")
    async with rig.service():
        await eventually(lambda: "GET /api/v1/nodes/n1" in rig.api.requests)
        await delete_definition(rig.api)
        event = await rig.event("WeavePoliciesLost")
        await eventually(lambda: "annotations" in rig.api.objects["/api/v1/nodes/n1"]["metadata"])

    async with rig.service() as restarted:
        await eventually(lambda: "shut" in str(causes(restarted)))
        await define_cluster_policies(rig.api, uid="second")
        await eventually(lambda: not causes(restarted))

    assert "shut" in event["message"]
