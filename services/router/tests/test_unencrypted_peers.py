"""A router says for each peer why no encrypted packets pass, over a played kernel."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.router.tests.encryption import KEY, PEER, path, poll, tell_endpoint
from services.router.tests.router_world import World
from services.router.tests.worlds import NAMES
from weave_model.prefix import Prefix
from weave_router.core.chosen_mode import Choice
from weave_router.core.encryption import Mode, Offer
from weave_router.core.planner import routes
from weave_router.core.unencrypted import Reason
from weave_router.router import Router
from weave_runtime.testing.waiting import eventually

THIRD = NAMES[2]


def reason(router: Router) -> Reason | None:
    status = path(router).health
    return status.not_encrypted


@pytest.mark.parametrize("mode", [Mode.PERMISSIVE, Mode.ON])
async def test_reason_follows_the_peer_until_it_answers(world: World, mode: Mode) -> None:
    async with world.router(encryption=mode) as router:
        await eventually(lambda: reason(router) is Reason.ABSENT)

        router.node.mesh.learn_present([PEER])
        assert reason(router) is Reason.NO_DOCUMENT

        tell_endpoint(router, Mode.OFF, b"")
        await eventually(lambda: reason(router) is Reason.PEER_OFF)

        tell_endpoint(router, Mode.PERMISSIVE, b"")
        await eventually(lambda: reason(router) is Reason.NO_KEY)

        tell_endpoint(router)
        await eventually(lambda: reason(router) is Reason.NO_ANSWER)

        world.kernel.wireguard.answering.add(KEY)
        poll(router)
        await eventually(lambda: reason(router) is None)


async def test_node_without_wireguard_does_not_blame_its_peer(world: World) -> None:
    world.kernel.wireguard.is_possible = False
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        tell_endpoint(router)

        assert reason(router) is Reason.NO_OWN_KEY


async def test_node_that_is_off_names_no_reason(world: World) -> None:
    async with world.router() as router:
        assert reason(router) is None


@pytest.mark.parametrize(
    ("third", "chosen", "relays"),
    [
        (Mode.ON, Mode.ON, False),
        (Mode.PERMISSIVE, Mode.ON, True),
        (Mode.ON, Mode.OFF, True),
        (Mode.ON, Mode.PERMISSIVE, True),
    ],
)
async def test_relay_sends_no_packet_of_a_strict_node_unencrypted(
    world: World, third: Mode, chosen: Mode, *, relays: bool
) -> None:
    """The peer has lost its key. The third node may not know that yet."""
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        node = router.node
        node.paths.own.choice = Choice(1, chosen)
        tell_endpoint(router, Mode.PERMISSIVE, b"")
        keyless = node.mesh.endpoints[PEER]
        node.learn_endpoints({PEER: keyless, THIRD: replace(keyless, offer=Offer(third))})
        poll(router)

        relayed = routes.relayed(node.inputs(), routes.blocks_by_owner(node.mesh.rings))
        assert relayed == ([] if relays else [Prefix.parse("10.40.0.0/13")])
