"""Gives a fake API server policies that weave-net does not enforce, or loses."""

from __future__ import annotations

from weave_kubernetes.testing.api_server import FakeApiServer

CALICO_V1, CALICO_V3, CILIUM_V2 = "crd.projectcalico.org/v1", "projectcalico.org/v3", "cilium.io/v2"
_GROUP = "/apis/policy.networking.k8s.io"
_VERSION = f"{_GROUP}/v1alpha2"
CLUSTER_POLICIES = f"{_VERSION}/clusternetworkpolicies"
DEFINITION = (
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    "/clusternetworkpolicies.policy.networking.k8s.io"
)


async def put_foreign(
    server: FakeApiServer, version: str, plural: str, name: str, **spec: str
) -> str:
    """Serves the version, and creates `NAME` or `NAMESPACE/NAME`. Returns the object's path."""
    groups = server.objects.get("/apis", {}).get("groups", [])
    if (group := {"versions": [{"groupVersion": version}]}) not in groups:
        await server.put("/apis", {"groups": [*groups, group]})
    namespace, _, name = name.rpartition("/")
    folder = f"/apis/{version}/namespaces/{namespace}" if namespace else f"/apis/{version}"
    path = f"{folder}/{plural}/{name}"
    await server.put(path, {"metadata": {"namespace": namespace}, "spec": spec})
    return path


async def define_cluster_policies(server: FakeApiServer, *names: str, uid: str = "first") -> None:
    """Creates the CRD of ClusterNetworkPolicy, and policies with these names."""
    await server.put(_GROUP, {"versions": [{"groupVersion": _VERSION.removeprefix("/apis/")}]})
    await server.put(_VERSION, {"resources": []})
    await server.patch(DEFINITION, {"metadata": {"uid": uid}})
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}}
    for name in names:
        await server.put(f"{CLUSTER_POLICIES}/{name}", {"spec": spec})


async def begin_deletion(server: FakeApiServer) -> None:
    """Marks that CRD as deleted and deletes its policies, as the API server does first."""
    await server.patch(DEFINITION, {"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}})
    for path in [each for each in server.objects if each.startswith(CLUSTER_POLICIES)]:
        await server.delete(path)


async def delete_definition(server: FakeApiServer) -> None:
    """Deletes that CRD with its policies."""
    await begin_deletion(server)
    await server.delete(_VERSION)
    await server.delete(_GROUP)
