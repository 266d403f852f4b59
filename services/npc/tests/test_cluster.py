"""What the service knows of the cluster, with a fake API server."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from services.npc.tests.drivers import Known, running
from weave_kubernetes import follower
from weave_kubernetes.api import ApiClient
from weave_kubernetes.testing.api_server import FakeApiServer, node
from weave_kubernetes.testing.fixtures import server
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.service.cluster import NAMESPACES, NODES
from weave_policy.facts import PodKey
from weave_runtime.tasks.retried import failures
from weave_runtime.testing.waiting import eventually

__all__ = ["server"]

DB = PodKey("shop", "db")
PATH = f"{NAMESPACES}/shop/pods/db"
GROUP = "/apis/policy.networking.k8s.io"
DEFINITION = f"{GROUP}/v1beta1"
CLUSTER_POLICIES = f"{DEFINITION}/clusternetworkpolicies"


def pod(phase: str = "Running", **spec: Any) -> dict[str, Any]:
    return {
        "metadata": {"namespace": "shop", "uid": "u1"},
        "spec": {"containers": [{}], "nodeName": "n1", **spec},
        "status": {"phase": phase, "podIPs": [{"ip": "10.1.0.1"}]},
    }


@pytest.fixture
async def known(
    server: FakeApiServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Known]:
    monkeypatch.setattr(follower, "FIRST_RETRY_S", 0.01)
    async with running(server, tmp_path) as made:
        yield made


async def fetch(known: Known) -> object:
    await known.pods.watches.fetch(DB)
    return known.pods.directory.own.find(DB)


async def test_pod_that_ends_while_it_is_asked_for_does_not_come_back(
    server: FakeApiServer, known: Known, monkeypatch: pytest.MonkeyPatch
) -> None:
    await server.put(PATH, pod())
    await eventually(lambda: DB in known.world.pods)
    request = ApiClient._request

    async def late(*arguments: Any) -> Any:
        answer = await request(*arguments)
        await server.delete(PATH)
        await eventually(lambda: DB not in known.world.pods)
        return answer

    monkeypatch.setattr(ApiClient, "_request", late)

    found = await fetch(known)

    assert found is None
    assert DB not in known.world.pods


@pytest.mark.parametrize("ended", [pod("Succeeded"), pod(hostNetwork=True)])
async def test_pod_that_the_watch_does_not_report_is_not_fetched(
    server: FakeApiServer, known: Known, ended: dict[str, Any]
) -> None:
    """Its end would not be reported either."""
    await server.put(PATH, ended)

    assert await fetch(known) is None
    assert DB not in known.world.pods


async def test_pod_is_fetched_before_its_event_comes(server: FakeApiServer, known: Known) -> None:
    made = pod()
    made["metadata"]["name"] = "db"
    # No event tells of it.
    server.objects[PATH] = made
    await server.put(f"{NAMESPACES}/shop/configmaps/later", {})

    found = await fetch(known)

    assert found is not None
    assert DB in known.world.pods


async def test_one_wrong_address_does_not_hide_the_other_nodes(
    server: FakeApiServer, known: Known
) -> None:
    """A kubelet writes the status of its Node, and the API server takes any text."""
    await server.put(f"{NODES}/hostile", node("hostile", "no address", "0.0.0.0/0", "10.0.0.7"))
    await server.put(f"{NODES}/later", node("later", "10.0.0.8"))

    await eventually(lambda: "later" in known.world.nodes)

    shown = {name: list(map(str, each.addresses)) for name, each in known.world.nodes.items()}
    assert shown == {"hostile": ["10.0.0.7/32"], "later": ["10.0.0.8/32"]}


async def test_cluster_policies_end_with_their_definition(
    server: FakeApiServer, known: Known
) -> None:
    await server.put(DEFINITION, {})
    await server.put(f"{CLUSTER_POLICIES}/closed", {"spec": {"subject": {"namespaces": {}}}})
    await eventually(lambda: known.world.policies)
    await eventually(lambda: f"GET {CLUSTER_POLICIES}?watch" in " ".join(server.requests))

    # The service does not see the events.
    server.is_away = True
    server.cut()
    await server.delete(f"{CLUSTER_POLICIES}/closed")
    await server.delete(DEFINITION)
    server.is_away = False

    await eventually(lambda: not known.world.policies)


@pytest.fixture(params=["with the right", "without the right"])
def definitions(
    request: pytest.FixtureRequest, server: FakeApiServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    if request.param == "without the right":
        server.forbidden.add("customresourcedefinitions")
        monkeypatch.setattr("weave_npc.policies.cluster_policies.POLL_S", 0.01)


async def serve(server: FakeApiServer, version: str) -> None:
    policy = {"spec": {"subject": {"namespaces": {}}}}
    await server.put(f"{GROUP}/{version}/clusternetworkpolicies/closed", policy)
    await server.put(f"{GROUP}/{version}", {})


async def watched(server: FakeApiServer, version: str) -> None:
    await eventually(lambda: f"{version}/clusternetworkpolicies?watch" in " ".join(server.requests))


@pytest.mark.usefixtures("definitions")
@pytest.mark.parametrize("version", ["v1alpha2", "v1beta1"])
async def test_cluster_policy_counts_when_its_definition_is_new(
    server: FakeApiServer, known: Known, version: str
) -> None:
    await serve(server, version)

    await eventually(lambda: known.world.policies)


async def test_newest_served_version_is_watched(server: FakeApiServer, known: Known) -> None:
    await serve(server, "v1alpha2")
    await watched(server, "v1alpha2")

    await serve(server, "v1beta1")

    await watched(server, "v1beta1")


@pytest.mark.usefixtures("definitions", "no_patience")
@pytest.mark.parametrize(("old", "new"), [("v1alpha2", "v1beta1"), ("v1beta1", "v1alpha2")])
async def test_cluster_policy_stays_while_the_served_versions_change(
    server: FakeApiServer, known: Known, monkeypatch: pytest.MonkeyPatch, old: str, new: str
) -> None:
    removed: list[object] = []
    monkeypatch.setattr(Enforcement, "remove_policy", lambda _, ref: removed.append(ref))
    await serve(server, old)
    await watched(server, old)

    await serve(server, "v2")
    await server.delete(f"{GROUP}/{old}")
    server.cut()
    await eventually(lambda: "cannot follow ClusterNetworkPolicy" in str(failures()))
    await serve(server, new)
    await watched(server, new)

    assert removed == []
    await eventually(lambda: not failures())
