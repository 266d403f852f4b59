"""A router with trusted subnets, over a played kernel."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from services.router.tests.encryption import INNER, KEY, PEER, UNDERLAY, ends, path, play
from services.router.tests.router_world import SECRET, World
from services.router.tests.router_world import UNDERLAY as OWN
from services.router.tests.test_metrics import scraped
from services.router.tests.worlds import NAMES, SELF
from weave_model.prefix import Prefix
from weave_router.core.encryption import Mode, Offer
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.inputs import Endpoint, Peer
from weave_router.core.state import Element
from weave_router.core.trust import Consent, Trust, pack
from weave_router.router import Router
from weave_runtime.testing.waiting import eventually

SUBNETS = (Prefix.parse("10.0.0.0/8"),)
AGREES = Consent(SUBNETS, pack([SELF]))


@pytest.fixture(autouse=True)
def session(world: World) -> None:
    world.kernel.wireguard.answering.add(KEY)


def tell(router: Router, consent: Consent = AGREES, state: State = State.UP) -> None:
    """What gossip and the probes tell of the peer."""
    offer = Offer(Mode.ON, KEY, secret_ids=(SECRET.id,), consent=consent)
    router.node.learn_endpoints({PEER: Endpoint((INNER,), 1390, offer=offer)})
    play(router, Verdict(state))


async def reaches(router: Router, trust: Trust) -> None:
    await eventually(lambda: router.node.paths.applied.paths[PEER].trust is trust)


def elements(world: World, name: str = "trusted4") -> set[Element]:
    return set(world.kernel.firewall.sets.get(name, ()))


@pytest.mark.parametrize("mode", [Mode.PERMISSIVE, Mode.ON])
async def test_router_accepts_clear_packets_before_it_sends_some(world: World, mode: Mode) -> None:
    async with world.router(encryption=mode, trusted=SUBNETS) as router:
        tell(router, Consent(SUBNETS))
        await reaches(router, Trust.ACCEPTED)
        assert (ends(world), elements(world)) == ({INNER}, {UNDERLAY})
        assert router.node.endpoint().offer.consent == Consent(SUBNETS, pack([PEER]))

        tell(router)
        await reaches(router, Trust.CLEAR)

        assert ends(world) == {UNDERLAY}
        # Otherwise the cluster could never become `on`.
        assert not router.node.endpoint().sends_clear


async def test_trusted_peer_is_reported_and_is_no_problem(world: World) -> None:
    async with world.router(encryption=Mode.ON, trusted=SUBNETS) as router:
        tell(router)
        await reaches(router, Trust.CLEAR)

        status = path(router).health
        assert (status.is_trusted, status.is_encrypted) == (True, False)
        assert scraped(world, router)["weave_trusted_peers"] == 1
        assert router.node.endpoint().offer.consent.is_used
        assert (router.not_ready(), list(router.node.problems)) == ("", [])


async def test_router_relays_nothing_to_a_trusted_peer(world: World) -> None:
    async with world.router(encryption=Mode.ON, trusted=SUBNETS) as router:
        tell(router)
        await reaches(router, Trust.CLEAR)

        assert elements(world, "relayed4") == {Prefix.parse("10.40.0.0/13")}


@pytest.mark.parametrize("fault", ["NAT", "no answer yet", "address of a pod", "claimed address"])
async def test_peer_stays_encrypted_without_proof_of_its_addresses(
    world: World, fault: str
) -> None:
    async with world.router(encryption=Mode.ON, trusted=SUBNETS) as router:
        mesh, second = router.node.mesh, Prefix.parse("10.99.0.3")
        if fault == "NAT":
            world.kernel.wireguard.gateways[KEY] = Prefix.parse("10.99.0.250")
        elif fault == "address of a pod":
            mesh.peers = (Peer(PEER, (UNDERLAY, Prefix.parse("10.32.0.2"))),)
        elif fault == "claimed address":
            mesh.peers = Peer(PEER, (UNDERLAY, second)), Peer(NAMES[2], (second,))
            router.node.paths._probing.verdicts = {NAMES[2]: Verdict(State.UP)}
        tell(router, state=State.UNKNOWN if fault == "no answer yet" else State.UP)
        await eventually(lambda: router.node.paths.own.has_session(PEER))
        await router.reconciler.settled()

        assert router.node.paths.wanted.paths[PEER].trust is Trust.UNPROVEN
        assert (ends(world), elements(world)) == ({INNER}, set())


async def test_packets_are_encrypted_again_when_the_peer_ends_the_trust(world: World) -> None:
    async with world.router(encryption=Mode.ON, trusted=SUBNETS) as router:
        tell(router)
        await reaches(router, Trust.CLEAR)

        tell(router, Consent())
        await reaches(router, Trust.ONE_SIDED)

        assert (ends(world), elements(world)) == ({INNER}, set())


async def test_pair_stays_encrypted_after_a_failure_until_an_option_changes(world: World) -> None:
    async with world.router(encryption=Mode.ON, trusted=SUBNETS) as router:
        tell(router)
        await reaches(router, Trust.CLEAR)

        tell(router, state=State.DOWN)
        tell(router)
        await reaches(router, Trust.FAILED)
        assert ends(world) == {INNER}

        tell(router, Consent())
        tell(router)
        await reaches(router, Trust.CLEAR)


async def test_restarted_router_changes_nothing_for_a_trusted_peer(world: World) -> None:
    async with world.router(encryption=Mode.ON, trusted=SUBNETS) as router:
        tell(router)
        await reaches(router, Trust.CLEAR)
    world.kernel.applied.clear()

    async with world.router(encryption=Mode.ON, trusted=SUBNETS) as router:
        tell(router, state=State.UNKNOWN)
        await eventually(lambda: not router.node.paths.own.is_pending)
        assert router.node.endpoint().offer.consent.accepts(PEER)
        await router.reconciler.settled()

    assert world.kernel.applied == []


async def test_smaller_subnet_applies_before_the_peers_are_known(world: World) -> None:
    async with world.router(encryption=Mode.ON, trusted=SUBNETS) as router:
        tell(router)
        await reaches(router, Trust.CLEAR)

    async with world.router(encryption=Mode.ON, trusted=(Prefix.parse("10.1.0.0/16"),)) as router:
        assert router.node.paths.own.is_pending
        assert elements(world) == set()


async def test_router_that_is_off_publishes_no_trust(world: World) -> None:
    async with world.router(trusted=SUBNETS) as router:
        tell(router)
        await router.reconciler.settled()

        assert router.node.endpoint().offer.consent == Consent()
        assert not path(router).health.is_trusted


@asynccontextmanager
async def restarted_without_ring(world: World) -> AsyncIterator[Router]:
    """A router that finds a trusted peer in the kernel. gossip answers, and ipam does not."""
    async with world.router(encryption=Mode.ON, trusted=SUBNETS) as router:
        tell(router)
        await reaches(router, Trust.CLEAR)
    async with world.router(encryption=Mode.ON, trusted=SUBNETS, knows=False) as router:
        node = router.node
        node.own.name, node.own.underlay, node.mesh.secrets = SELF, (OWN,), (SECRET,)
        await router.host.find_uplinks()
        yield router
        assert node.paths.own.is_pending


async def lists(router: Router, *peers: Peer) -> None:
    router.node.mesh.peers = peers
    router.node.on_change()
    await router.reconciler.settled()


async def test_router_without_a_ring_reports_the_trust_that_it_found(world: World) -> None:
    async with restarted_without_ring(world) as router:
        # gossip may have lost the document. That is no withdrawal.
        router.node.learn_endpoints({})
        await lists(router, Peer(PEER, (UNDERLAY,)))
        tell(router)
        await router.reconciler.settled()

        assert (ends(world), elements(world)) == ({UNDERLAY}, {UNDERLAY})
        assert path(router).health.is_trusted
        assert scraped(world, router)["weave_trusted_peers"] == 1


async def test_router_without_a_ring_ends_trust_and_begins_none(world: World) -> None:
    async with restarted_without_ring(world) as router:
        await lists(router, Peer(PEER, (UNDERLAY,)))

        tell(router, Consent())
        await eventually(lambda: not elements(world))
        await eventually(lambda: not path(router).health.is_trusted)

        tell(router)
        await router.reconciler.settled()
        assert not elements(world)
        assert not path(router).health.is_trusted


async def test_new_peer_at_a_trusted_address_inherits_no_trust(world: World) -> None:
    async with restarted_without_ring(world) as router:
        await lists(router, Peer(NAMES[2], (UNDERLAY,)))

        assert not elements(world)
        assert not path(router).health.is_trusted
