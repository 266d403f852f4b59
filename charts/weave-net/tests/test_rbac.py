"""templates/rbac.yaml."""

from __future__ import annotations

import pytest

from tests.k8s.rendering import one, render

POLICY = "ValidatingAdmissionPolicy"
ALWAYS = {
    "namespaces kube-system": "get",
    "nodes": "get list watch",
    "nodes/status": "patch",
    "pods": "list",
    "services": "list",
    "servicecidrs": "list",
    "configmaps kube-proxy kubeadm-config": "get",
    "globalnetworkpolicies networkpolicies": "list",
    "ciliumclusterwidenetworkpolicies ciliumnetworkpolicies": "list",
    "apiservices v3.projectcalico.org": "get",
}
POLICIES = {
    "pods": "list watch",
    "namespaces": "list watch",
    "networkpolicies": "list watch",
    "clusternetworkpolicies": "list watch",
    "customresourcedefinitions clusternetworkpolicies.policy.networking.k8s.io": "list watch",
    "adminnetworkpolicies baselineadminnetworkpolicies": "list",
    "events": "create",
}


def rights(role):
    return {
        " ".join(rule["resources"] + rule.get("resourceNames", [])): " ".join(rule["verbs"])
        for rule in role["rules"]
    }


def test_cluster_role_has_only_the_necessary_verbs() -> None:
    assert rights(one(render(), "ClusterRole")) == ALWAYS | POLICIES


def test_account_watches_only_nodes_without_network_policy() -> None:
    items = render({"networkPolicy": {"enabled": False}})

    assert rights(one(items, "ClusterRole")) == ALWAYS


def test_right_to_taint_concerns_only_nodes():
    role = one(render(), "ClusterRole", "weave-net-taints")

    assert rights(role) == {"nodes": "get list patch", "nodes/status": "patch"}


def test_account_can_change_only_one_configmap() -> None:
    assert rights(one(render(), "Role")) == {
        "configmaps weave-net": "get list watch update patch",
        "configmaps weave-net-settings": "list watch",
        "configmaps": "create",
        "daemonsets weave-net": "get",
    }


def test_account_can_create_events_of_nodes_without_network_policy() -> None:
    items = render({"networkPolicy": {"enabled": False}})
    role = one(items, "Role", "weave-net-events")
    binding = one(items, "RoleBinding", "weave-net-events")

    assert role["metadata"]["namespace"] == "default"
    assert role["rules"] == [{"apiGroups": [""], "resources": ["events"], "verbs": ["create"]}]
    assert binding["subjects"][0]["namespace"] == "kube-system"


@pytest.mark.parametrize(
    ("is_wanted", "kinds", "count"),
    [
        (True, [], 2),
        (True, ["apps/v1/DaemonSet", "admissionregistration.k8s.io/v1/" + POLICY], 2),
        (True, ["apps/v1/DaemonSet"], 0),
        (False, [], 0),
    ],
)
def test_admission_policy_is_there_unless_the_cluster_lacks_its_api(is_wanted, kinds, count):
    values = {"kubernetes": {"admissionPolicy": is_wanted}}

    items = render(values, *(f"--api-versions={kind}" for kind in kinds))

    assert sum(item["kind"].startswith(POLICY) for item in items) == count
