"""The Job that creates the secret of the mesh."""

import pytest

from weave_installer.jobs.first_secret import create

AGENTS = "/apis/apps/v1/namespaces/ns/daemonsets/next"
PODS = "/api/v1/namespaces/ns/pods"
SECRET = "/api/v1/namespaces/ns/secrets/next-mesh"


async def test_second_run_keeps_the_secret(server):
    await server.put(AGENTS, {"status": {"numberReady": 0}})

    told = await create(server.client(), "ns", "next-mesh")
    password = server.objects[SECRET]["stringData"]["password"]
    told += await create(server.client(), "ns", "next-mesh")

    assert server.objects[SECRET]["stringData"] == {"password": password}
    assert len(password) == 48
    assert password not in told


@pytest.mark.parametrize("introduces", [False, True])
async def test_running_mesh_gets_a_secret_only_while_it_is_optional(server, introduces):
    await server.put(AGENTS, {"status": {"numberReady": 3}})

    await create(server.client(), "ns", "next-mesh", introduces=introduces)

    assert (SECRET in server.objects) is introduces


def agent(image, ready):
    return {
        "metadata": {"labels": {"name": "next"}},
        "spec": {"containers": [{"image": image}]},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }


@pytest.mark.parametrize(("ours_is_ready", "is_created"), [("False", True), ("True", False)])
async def test_agents_of_weave_net_are_not_our_mesh(server, ours_is_ready, is_created):
    await server.put(AGENTS, {"status": {"numberReady": 1}})
    await server.put(f"{PODS}/old", agent("weaveworks/weave-kube:2.8.1", "True"))
    await server.put(f"{PODS}/new", agent("weave-net:0.4.0", ours_is_ready))

    await create(server.client(), "ns", "next-mesh")

    assert (SECRET in server.objects) is is_created


async def test_first_install_needs_only_the_rights_of_0_3_0(server, monkeypatch):
    await server.put(AGENTS, {"status": {"numberReady": 0}})
    api, paths = server.client(), []
    request = api.request
    monkeypatch.setattr(api, "request", lambda *words: paths.append(words[1]) or request(*words))

    await create(api, "ns", "next-mesh")

    assert paths == [AGENTS, "/api/v1/namespaces/ns/secrets"]
