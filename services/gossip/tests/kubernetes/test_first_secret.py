"""The Job that creates the secret of the mesh."""

import pytest

from weave_gossip.kubernetes.first_secret import create

AGENTS = "/apis/apps/v1/namespaces/ns/daemonsets/next"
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
