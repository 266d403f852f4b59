"""Two Kubernetes clusters with the same secret and range never share a mesh."""

import contextlib
from dataclasses import replace

import pytest

from services.gossip.tests.shell.cluster import errors, reachable
from weave_gossip.kubernetes import membership
from weave_kubernetes.api import ApiClient
from weave_kubernetes.testing.api_server import FakeApiServer, node

SECRET = "a secret that is long enough"
NAMESPACE = "/api/v1/namespaces/kube-system"
REFUSED = "another Kubernetes cluster"


@pytest.fixture
async def clusters(tmp_path, monkeypatch):
    """The API servers of `red` and `blue`."""
    monkeypatch.setattr(membership, "FIRST_LIST_S", 0.5)
    async with contextlib.AsyncExitStack() as stack:
        servers = {}
        for name in ("red", "blue"):
            (tmp_path / name).mkdir()
            servers[name] = await stack.enter_async_context(
                FakeApiServer(tmp_path / name).running()
            )
            await servers[name].put(NAMESPACE, {"metadata": {"name": "kube-system", "uid": name}})
        yield servers


@pytest.fixture
def start(clusters, monkeypatch):
    """Starts an agent of a cluster, or without one a plain host. It dials `others`."""

    async def start(agent, cluster, *others):
        if cluster:
            name = agent.config.nickname
            await clusters[cluster].put(f"/api/v1/nodes/{name}", node(name))
            monkeypatch.setattr(ApiClient, "in_cluster", lambda *_: clusters[cluster].client())
            agent.config = replace(agent.config, kube_node=name)
        await agent.start(*(each.address for each in others), password=SECRET)

    return start


async def refusal(agent):
    status = await agent.until(lambda status: any(REFUSED in each for each in errors(status)))
    return next(each for each in errors(status) if REFUSED in each)


async def test_nodes_of_two_clusters_refuse_each_other_with_the_reason(nodes, start):
    red, blue = nodes(2)
    await start(red, "red")
    await start(blue, "blue", red)

    for reason in (await refusal(red), await refusal(blue)):
        assert "'red'" in reason
        assert "'blue'" in reason
    assert [len((await each.status()).peers) for each in (red, blue)] == [1, 1]


async def test_peer_that_does_not_know_its_cluster_stays_in_the_mesh(nodes, start, clusters):
    """As an agent does that cannot read the namespace kube-system."""
    knowing, unknowing = nodes(2)
    await start(knowing, "red")
    await clusters["red"].delete(NAMESPACE)

    await start(unknowing, "red", knowing)

    await knowing.until_connected(2)


async def test_plain_host_that_dials_two_clusters_joins_one(nodes, start):
    red, blue, host = nodes(3)
    await start(red, "red")
    await start(blue, "blue")

    await start(host, None, red, blue)

    await refusal(host)
    await host.until_connected(2)
    assert 1 in [len((await each.status()).peers) for each in (red, blue)]


async def test_chain_of_plain_hosts_does_not_connect_two_clusters(nodes, start):
    red, near, far, blue = nodes(4)
    await start(red, "red")
    await start(near, None, red)
    far.config = replace(far.config, no_discovery=True)
    red_name = await red.name()
    await start(far, None, near)
    await far.until(lambda status: red_name in reachable(status))

    await start(blue, "blue", far)

    await refusal(blue)
    assert len((await blue.status()).peers) == 1


@pytest.mark.slow
async def test_node_knows_its_cluster_after_a_restart_without_the_api_server(
    nodes, start, clusters
):
    red, blue = nodes(2)
    await start(blue, "blue")
    await start(red, "red")
    await red.stop()
    clusters["red"].is_away = True

    await start(red, "red", blue)

    await refusal(red)


@pytest.mark.slow
async def test_link_ends_when_a_node_learns_that_it_is_in_another_cluster(nodes, start, clusters):
    red, blue = nodes(2)
    await start(red, "red")
    clusters["blue"].is_away = True
    await start(blue, "blue", red)
    await red.until_connected(2)

    clusters["blue"].is_away = False

    await refusal(blue)
    await red.until_connected(1)
