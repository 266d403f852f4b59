"""When pods may reach the ports of the mesh at outside hosts, over a played kernel."""

from services.router.tests.encryption import PEER
from weave_router.core.planner.inputs import Endpoint
from weave_runtime.testing.waiting import eventually

NEW, OLD = Endpoint((), 1390, checks_ttl=True), Endpoint((), 1390)


def is_open(world):
    return bool(world.kernel.found(()).sets.get("short_ttl4"))


async def test_ports_close_as_soon_as_a_peer_is_rolled_back(world):
    async with world.router() as router:
        await router.reconciler.settled()
        router.node.learn_endpoints({PEER: NEW})
        await eventually(lambda: is_open(world))

        router.node.learn_endpoints({PEER: OLD})

        await eventually(lambda: not is_open(world))


async def test_peer_without_a_document_does_not_open_the_ports(world):
    async with world.router() as router:
        router.node.learn_endpoints({PEER: OLD})
        router.node.learn_endpoints({})
        router.node.on_peers()
        await router.reconciler.settled()

        assert not is_open(world)


async def test_ports_stay_open_while_a_new_router_waits_for_documents(world):
    async with world.router() as router:
        router.node.learn_endpoints({PEER: NEW})
        await eventually(lambda: is_open(world))

    async with world.router() as router:
        await router.reconciler.settled()

        assert not router.node.mesh.knows_endpoints
        assert is_open(world)
