"""A router follows the secrets of the mesh, over a played kernel."""

from __future__ import annotations

import pytest

from services.router.tests.encryption import INNER, KEY, PEER, UNDERLAY, ends, path, poll
from services.router.tests.router_world import SECRET, World
from weave_model.errors import Conflict
from weave_router.core.encryption import Mode, Offer
from weave_router.core.key_change import Progress
from weave_router.core.planner.inputs import Endpoint
from weave_router.core.shared_keys import MeshSecret
from weave_router.node import documents
from weave_router.router import Router
from weave_runtime.testing.waiting import eventually

NEXT = MeshSecret("next", b"n" * 32)


def tell_secrets(router: Router, *ids: str) -> None:
    """What gossip tells of the peer's router."""
    offer = Offer(Mode.ON, KEY, secret_ids=ids)
    router.node.mesh.present = frozenset({PEER})
    router.node.learn_endpoints({PEER: Endpoint((INNER,), 1390, offer=offer)})
    poll(router)


def secret_of_peer(world: World) -> MeshSecret | None:
    """The secret that the shared key of the peer comes from."""
    tunnel = world.kernel.wireguard.tunnels.get("weave-wg", {}).get(KEY)
    return tunnel.secret if tunnel else None


async def test_shared_key_follows_the_secrets_of_both_nodes(world: World) -> None:
    async with world.router(encryption=Mode.ON) as router:
        tell_secrets(router, SECRET.id)
        await eventually(lambda: secret_of_peer(world) == SECRET)

        router.node.mesh.learn_secrets((NEXT, SECRET))
        router.driver.refresh()
        assert router.node.endpoint().offer.secret_ids == (NEXT.id, SECRET.id)
        tell_secrets(router, NEXT.id, SECRET.id)

        await eventually(lambda: secret_of_peer(world) == NEXT)


async def test_node_with_another_secret_is_named_and_gets_no_unencrypted_packet(
    world: World,
) -> None:
    world.kernel.wireguard.answering.add(KEY)
    async with world.router(encryption=Mode.ON) as router:
        tell_secrets(router, NEXT.id)
        await eventually(lambda: any("another mesh secret" in p.text for p in router.node.problems))
        await router.reconciler.settled()

        assert secret_of_peer(world) is None
        assert UNDERLAY not in ends(world)

        tell_secrets(router, NEXT.id, SECRET.id)
        await eventually(lambda: not list(router.node.problems))


async def test_session_stays_while_the_documents_are_on_their_way(world: World) -> None:
    world.kernel.wireguard.answering.add(KEY)
    async with world.router(encryption=Mode.ON) as router:
        tell_secrets(router, SECRET.id)
        await eventually(lambda: router.node.paths.own.has_session(PEER))

        tell_secrets(router, NEXT.id)
        await eventually(lambda: secret_of_peer(world) is None)

        assert router.node.paths.own.has_session(PEER)
        assert not list(router.node.problems)


async def test_restarted_router_changes_no_peer_before_it_knows_the_secrets(world: World) -> None:
    async with world.router(encryption=Mode.ON) as router:
        tell_secrets(router, SECRET.id)
        await eventually(lambda: secret_of_peer(world) == SECRET)

    async with world.router(encryption=Mode.ON, knows=False) as router:
        await world.tell(router, secrets=None)
        tell_secrets(router)
        await router.reconciler.settled()

        assert secret_of_peer(world) == SECRET
        assert documents.endpoint(router.node) is None


async def test_last_secrets_stay_when_the_mesh_has_none_any_more(world: World) -> None:
    async with world.router(encryption=Mode.ON) as router:
        router.node.mesh.learn_secrets(())
        router.driver.refresh()

        assert router.node.paths.own.secrets == (SECRET,)


@pytest.mark.parametrize("mode", [Mode.PERMISSIVE, Mode.ON])
async def test_no_new_key_is_accepted_while_the_mesh_has_no_secret(
    world: World, mode: Mode
) -> None:
    async with world.router(encryption=mode) as router:
        node = router.node
        node.mesh.learn_secrets(())
        router.driver.refresh()
        tell_secrets(router)

        await eventually(lambda: any("no secret any more" in p.text for p in node.problems))
        assert KEY not in world.kernel.wireguard.tunnels.get("weave-wg", {})
        assert bool(node.problems.stopping()) == (mode is Mode.ON)

        node.mesh.learn_secrets((SECRET,))
        router.driver.refresh()
        tell_secrets(router, SECRET.id)

        await eventually(lambda: secret_of_peer(world) == SECRET)
        await eventually(lambda: not any("no secret" in p.text for p in node.problems))


async def test_session_stays_when_the_mesh_has_no_secret_any_more(world: World) -> None:
    world.kernel.wireguard.answering.add(KEY)
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        tell_secrets(router, SECRET.id)
        await eventually(lambda: path(router).health.is_encrypted)

        router.node.mesh.learn_secrets(())
        router.driver.refresh()
        poll(router)
        await eventually(lambda: bool(list(router.node.problems)))

        assert path(router).health.is_encrypted


async def test_keys_do_not_change_while_the_mesh_has_no_secret(world: World) -> None:
    async with world.router(encryption=Mode.ON) as router:
        tell_secrets(router, SECRET.id)
        await eventually(lambda: bool(router.node.paths.own.key))
        router.node.mesh.learn_secrets(())
        router.driver.refresh()
        offer = Offer(Mode.ON, KEY, progress=Progress(2), secret_ids=(SECRET.id,))
        router.node.learn_endpoints({PEER: Endpoint((INNER,), 1390, offer=offer)})

        poll(router)
        await eventually(lambda: not router.node.paths.own.device(0).keys)

        assert router.node.paths.own.progress == Progress()
        with pytest.raises(Conflict, match="no secret"):
            router.driver.rotate_keys()
