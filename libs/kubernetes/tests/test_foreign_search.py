"""The search for policies of Calico and Cilium."""

import pytest

from weave_kubernetes import foreign_search
from weave_kubernetes.foreign_policies import counts
from weave_kubernetes.testing.fixtures import server
from weave_kubernetes.testing.foreign import CALICO_V1, CALICO_V3, put_foreign

__all__ = ["server"]

SERVICE = "/apis/apiregistration.k8s.io/v1/apiservices/v3.projectcalico.org"
OPERATOR = {"ownerReferences": [{"apiVersion": "operator.tigera.io/v1"}]}


async def found(server):
    return list(map(str, await foreign_search.find(server.client())))


@pytest.mark.parametrize(
    ("metadata", "tier", "is_users"),
    [
        ({"namespace": "calico-system"}, "default", True),
        ({"namespace": "calico-system"}, "calico-system", False),
        ({"namespace": "tigera-operator"}, "allow-tigera", False),
        ({"namespace": "kube-system", "name": "allow-tigera.cluster-dns"}, "allow-tigera", False),
        (OPERATOR, "calico-system", False),
        ({"namespace": "shop"}, "calico-system", True),
        ({}, "calico-system", True),
    ],
)
def test_policy_counts_unless_it_is_that_of_the_operator(metadata, tier, is_users):
    assert counts({"metadata": {"name": "a"} | metadata, "spec": {"tier": tier}}) == is_users


async def test_cluster_without_these_kinds_costs_one_request(server):
    assert await found(server) == []
    assert server.requests == ["GET /apis"]


async def test_many_policies_cost_one_page_and_give_a_short_text(server):
    for number in range(1000, 3000):
        await put_foreign(server, CALICO_V1, "networkpolicies", f"shop/{number}")

    assert await found(server) == [
        "Calico's NetworkPolicy shop/1000, shop/1001, shop/1002, shop/1003, shop/1004 and more"
    ]
    assert sum("/networkpolicies" in each for each in server.requests) == 1


async def test_policies_of_the_operator_hide_no_other(server):
    for number in range(50):
        name = f"calico-system/{number}"
        await put_foreign(server, CALICO_V1, "networkpolicies", name, tier="calico-system")
    await put_foreign(server, CALICO_V1, "networkpolicies", "shop/db")

    assert await found(server) == ["Calico's NetworkPolicy shop/db"]


@pytest.mark.parametrize(("spec", "is_asked"), [({"service": {"name": "api"}}, False), ({}, True)])
async def test_v3_is_asked_only_if_it_has_crds_and_repeats_no_name(server, spec, is_asked):
    await server.put(SERVICE, {"spec": spec})
    for version in (CALICO_V1, CALICO_V3):
        await put_foreign(server, version, "networkpolicies", "shop/db")

    assert await found(server) == ["Calico's NetworkPolicy shop/db"]
    assert (f"/apis/{CALICO_V3}" in str(server.requests)) == is_asked


async def test_missing_right_is_named_and_hides_no_other_kind(server):
    await put_foreign(server, CALICO_V1, "networkpolicies", "shop/db")
    server.forbidden.add("globalnetworkpolicies")

    refused, listed = await foreign_search.find(server.client())

    assert not refused.names
    assert "cannot list globalnetworkpolicies.crd.projectcalico.org" in refused.refusal
    assert listed.names == ("shop/db",)
