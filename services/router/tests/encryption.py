"""A router with one peer that encrypts."""

from __future__ import annotations

import math

from services.router.tests.router_world import SECRET, World
from services.router.tests.worlds import NAMES
from weave_model.prefix import Prefix
from weave_router.core import naming
from weave_router.core.encryption import Mode, Offer
from weave_router.core.key_change import Progress
from weave_router.core.planner.inputs import Endpoint
from weave_router.core.planner.peer_path import PeerPath
from weave_router.router import Router

PEER = NAMES[1]
KEY, NEXT_KEY = b"k" * 32, b"n" * 32
# In the peer's half of the range.
INNER = Prefix.parse("10.40.0.1")
UNDERLAY = Prefix.parse("10.99.0.2")


def tell_endpoint(router: Router, mode: Mode = Mode.PERMISSIVE, key: bytes = KEY) -> None:
    """What gossip tells of the peer's router."""
    router.node.learn_endpoints(
        {PEER: Endpoint((INNER,), 1390, offer=Offer(mode, key, secret_ids=(SECRET.id,)))}
    )
    poll(router)
    router.reconciler.request()


def path(router: Router) -> PeerPath:
    """The path to the only peer."""
    router.driver.decide()
    (found,) = router.node.peer_paths().values()
    return found


def play(router, verdict=None, route=None):
    """Sets the results of the probes, which this router does not send."""
    paths = router.node.paths
    if verdict:
        paths._probing.verdicts = {**paths.verdicts, PEER: verdict}
    if route:
        paths._routing.routes = {PEER: route}
    poll(router)


def poll(router):
    """Lets the router decide and read its devices now."""
    router.node.paths.is_stale = True
    router.node.paths.agenda.note_all()
    router.node.paths.tick(math.inf)
    router.driver.decide()


def ends(world: World) -> set[Prefix]:
    """Where packets for the peer go."""
    mac = naming.tunnel_mac(PEER)
    return {entry.remote for entry in world.kernel.found(()).fdb if entry.mac == mac}


def tell_keys(router: Router, key: bytes, next_key: bytes, progress: Progress) -> None:
    """What gossip tells of the peer's router while the keys change."""
    offer = Offer(Mode.ON, key, next_key, progress, (SECRET.id,))
    router.node.learn_endpoints({PEER: Endpoint((INNER,), 1390, offer=offer)})
    poll(router)


def devices(world: World) -> dict[str, bool]:
    """The WireGuard devices. True: packets for the peer take this one."""
    found = world.kernel.found(())
    used = {route.link for route in found.routes if route.destination == INNER}
    links = (link.name for link in found.links)
    return {name: name in used for name in links if naming.wireguard_round(name) is not None}
