"""Policies are read from a file. An error names the wrong part."""

from __future__ import annotations

import json
from typing import Any

import pytest

from weave_model.errors import Invalid
from weave_policy.files.manifests import Document, Manifests, read_manifests
from weave_policy.policy import PolicyRef

NETWORK: dict[str, Any] = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "db"},
    "spec": {"podSelector": {}},
}
CLUSTER: dict[str, Any] = {
    "apiVersion": "policy.networking.k8s.io/v1beta1",
    "kind": "ClusterNetworkPolicy",
    "metadata": {"name": "all"},
    "spec": {
        "tier": "Admin",
        "priority": 1,
        "subject": {"namespaces": {}},
        "egress": [
            {
                "action": "Accept",
                "to": [{"networks": ["10.0.0.0/8"]}],
                "protocols": [{"tcp": {"destinationPort": {"range": {"start": 1, "end": 2}}}}],
            }
        ],
    },
}


def read(*objects: object) -> Manifests:
    documents = [
        Document(f"document {number}", json.dumps(each).encode())
        for number, each in enumerate(objects, 1)
    ]
    return read_manifests(documents, "shop")


def network(**spec: Any) -> dict[str, Any]:
    return {**NETWORK, "spec": spec}


def cluster(**spec: Any) -> dict[str, Any]:
    return {**CLUSTER, "spec": {**CLUSTER["spec"], **spec}}


def test_read_takes_both_kinds_and_lists_and_names_other_objects() -> None:
    found = read({"kind": "Service"}, {"kind": "List", "items": [NETWORK]}, CLUSTER)

    assert [each.policy.ref for each in found.policies] == [
        PolicyRef("NetworkPolicy", "shop", "db"),
        PolicyRef("ClusterNetworkPolicy", "", "all"),
    ]
    assert found.others == ["document 1: Service"]


def test_read_names_valid_parts_without_an_effect() -> None:
    rule = {"action": "Deny", "to": [{"domainNames": ["example.com"]}]}

    [parsed] = read(cluster(egress=[rule])).policies

    assert "can accept domainNames" in parsed.problems[0]


@pytest.mark.parametrize(
    ("raw", "message"),
    [
        ([1], "document 1: an object with kind"),
        ({"metadata": {}}, "document 1: kind: "),
        ({"kind": "NetworkPolcy"}, "document 1: kind: 'NetworkPolcy' is not known here"),
        ({"kind": "CiliumNetworkPolicy"}, "document 1: kind: 'CiliumNetworkPolicy' is not known"),
        ({"kind": "Service"}, "no policy was found; document 1: Service"),
        ({**NETWORK, "apiVersion": "v1"}, "document 1: apiVersion: 'v1' is not known"),
        ({**NETWORK, "metadata": {}}, "document 1: metadata: "),
        ({**NETWORK, "ingress": []}, "unknown field `ingress`"),
        ({**NETWORK, "apiVersion": "projectcalico.org/v3"}, "is not known"),
        (
            {**NETWORK, "apiVersion": "projectcalico.org/v3", "spec": {"selector": "all()"}},
            "no policy was found",
        ),
        (
            network(podSelector={"matchLabels": {"debug": True}}),
            "'debug' is read as True: put it in",
        ),
        (network(ingress=[{"ports": [{"port": "8-9"}]}]), "`port: 8` and `endPort: 9`"),
        (network(podSelectr={}), "document 1: spec: Object contains unknown field `podSelectr`"),
        (network(ingress={}), "document 1: spec.ingress: "),
        (network(ingress=[{"from": [{}]}]), "document 1: spec.ingress[0].from[0]: "),
        (
            network(ingress=[{"from": [{"ipBlock": {"cidr": "10.0.0.300/8"}}]}]),
            "document 1: spec.ingress[0].from[0].ipBlock: '10.0.0.300/8'",
        ),
        (
            network(egress=[{"to": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["::/0"]}}]}]),
            "document 1: spec.egress[0].to[0].ipBlock: the exception ::/0",
        ),
        (network(ingress=[{"ports": [{"port": 70000}]}]), "spec.ingress[0].ports[0].port: "),
        (network(ingress=[{"ports": [{"port": "80"}]}]), "remove the quotes"),
        (network(ingress=[{"ports": [{"port": 9, "endPort": 8}]}]), "ports[0]: endPort 8"),
        (
            network(podSelector={"matchExpressions": [{"key": "a", "operator": "In"}]}),
            "document 1: spec.podSelector: operator In for label 'a'",
        ),
        (cluster(tier="Top"), "document 1: spec.tier: "),
        (cluster(priority=1001), "document 1: spec.priority: "),
        (cluster(subject={}), "document 1: spec.subject: exactly one of namespaces, pods"),
        (cluster(ingress=[{"action": "Deny", "from": []}]), "document 1: spec.ingress[0].from: "),
        (
            cluster(ingress=[{"action": "Deny", "from": [{"networks": ["::/0"]}]}]),
            "document 1: spec.ingress[0].from[0]: Object contains unknown field `networks`",
        ),
    ],
)
def test_read_names_document_and_field_of_a_mistake(raw: Any, message: str) -> None:
    with pytest.raises(Invalid) as caught:
        read(raw)

    assert message in str(caught.value)


def test_read_takes_the_later_of_two_versions_and_says_so():
    [parsed] = read(NETWORK, network(ingress=[{}])).policies

    assert parsed.policy.ingress
    assert "document 2 counts" in parsed.problems[0]


def test_read_leaves_out_policies_of_other_projects():
    other = {"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy"}

    assert read(other, NETWORK).others == ["document 1: CiliumNetworkPolicy"]


def test_pods_of_a_cluster_policy_need_no_namespace_selector():
    raw = {
        "apiVersion": "policy.networking.k8s.io/v1alpha2",
        "kind": "ClusterNetworkPolicy",
        "metadata": {"name": "all"},
        "spec": {"tier": "Admin", "priority": 1, "subject": {"pods": {"podSelector": {}}}},
    }

    [parsed] = read_manifests([Document("document 1", json.dumps(raw).encode())], "shop").policies

    assert not parsed.problems
