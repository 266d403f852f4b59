"""The metrics that a scraper gets from the router."""

from __future__ import annotations

import time

from prometheus_client import generate_latest
from prometheus_client.registry import CollectorRegistry

from services.router.tests.encryption import KEY, PEER, tell_endpoint
from services.router.tests.router_world import World, attach
from services.router.tests.worlds import NAMES
from weave_router.core.encryption import Mode
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Quality, Verdict
from weave_router.core.planner.inputs import Path, PathKind
from weave_router.core.state import Route
from weave_router.crowding import Crowding
from weave_router.metrics import RouterCollector
from weave_router.paths.path_status import PathState, path_statuses
from weave_router.problems import Problem
from weave_router.router import Router
from weave_runtime.testing.waiting import eventually


def scraped(world: World, router: Router) -> dict[str, float]:
    """All values by name and labels."""
    registry = CollectorRegistry()
    registry.register(RouterCollector(router, Crowding(world.kernel)))
    lines = generate_latest(registry).decode().splitlines()
    pairs = [line.rsplit(" ", 1) for line in lines if not line.startswith("#")]
    return {name: float(value) for name, value in pairs}


def connections(world: World, router: Router) -> dict[str, float]:
    """The number of peers by their labels."""
    name, values = "weave_connections", scraped(world, router)
    return {key.removeprefix(name): v for key, v in values.items() if key.startswith(name) and v}


async def test_metrics_show_attachments_repairs_and_readiness(world: World) -> None:
    async with world.router() as router:
        await attach(router)
        gone = next(o for o in world.kernel.objects.values() if str(o) == "route 10.40.0.0/13")
        del world.kernel.objects[Route, gone.key]
        await router.reconciler.settled()
        router.node.problems.tell("test", [Problem("address-missing", "pods are cut off")])
        values = scraped(world, router)

    assert values['weave_attachments{state="active"}'] == 1
    assert values['weave_attachments{state="prepared"}'] == 0
    assert values["weave_router_repairs_total"] == 1
    assert values["weave_router_ready"] == 1
    assert values['weave_router_problems{kind="address-missing"}'] == 1
    assert values['weave_router_problems{kind="route-overlap"}'] == 0
    assert values["weave_router_rounds_total"] >= 2


async def test_metrics_count_peers_by_the_state_of_their_path(world: World) -> None:
    peer = NAMES[1]
    async with world.router() as router:
        node = router.node
        assert connections(world, router) == {'{encryption="",state="pending",type="vxlan"}': 1}

        node.paths.verdicts = {peer: Verdict(State.UP, 1400, 1450)}
        node.paths.chosen = {peer: Path(PathKind.VXLAN, mtu=1400)}
        assert connections(world, router) == {'{encryption="",state="established",type="vxlan"}': 1}
        assert scraped(world, router)["weave_paths_narrowed"] == 1

        node.paths.verdicts = {peer: Verdict(State.DOWN, 0, 1450)}
        assert connections(world, router) == {'{encryption="",state="failed",type="vxlan"}': 1}

        node.paths.chosen = {peer: Path(PathKind.RELAY, via=NAMES[2])}
        assert connections(world, router) == {'{encryption="",state="established",type="relay"}': 1}


async def test_metrics_count_dropped_packets_by_reason(world: World) -> None:
    async with world.router() as router:
        name = 'weave_router_dropped_packets_total{reason="spoofed"}'
        assert scraped(world, router)[name] == 0

        world.kernel.firewall.drops = {"spoofed": 7}
        scraped(world, router)
        await router.reconciler.settled()
        assert scraped(world, router)[name] == 7


async def test_metrics_name_a_peer_until_it_is_encrypted(world: World) -> None:
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        name, mesh = "weave_unencrypted_peer", router.node.mesh
        mesh.learn_present([PEER])
        tell_endpoint(router)
        series = f'{name}{{peer="{mesh.title(PEER)}",reason="no_answer"}}'
        await eventually(lambda: series in scraped(world, router))

        world.kernel.wireguard.answering.add(KEY)
        router.encryptor.refresh()

        await eventually(lambda: not any(name in each for each in scraped(world, router)))


async def test_an_encrypted_path_is_established_after_an_encrypted_probe(world: World) -> None:
    world.kernel.wireguard.answering.add(KEY)
    labels = '{{encryption="yes",state="{}",type="vxlan"}}'.format
    async with world.router(encryption=Mode.PERMISSIVE) as router:
        paths, before = router.node.paths, time.monotonic()
        paths.learn_verdicts({PEER: Verdict(State.UP)})
        paths.measure_by(lambda _: Quality(passed_at=before))

        tell_endpoint(router)
        await eventually(lambda: router.node.encryption.is_encrypted(PEER))
        await eventually(lambda: not router.node.fast_path.is_there)
        assert connections(world, router) == {labels("pending"): 1}

        paths.measure_by(lambda _: Quality(passed_at=time.monotonic()))
        assert connections(world, router) == {labels("established"): 1}


async def test_a_relayed_path_waits_for_an_encrypted_probe_of_its_relay(world: World) -> None:
    relay = NAMES[2]
    async with world.router() as router:
        paths = router.node.paths
        paths.choose({PEER: Path(PathKind.RELAY, via=relay)}, changes=1)
        paths.learn_encrypted([relay], now=10.0)

        def states(passed_at: float) -> list[PathState]:
            paths.measure_by(lambda peer: Quality(passed_at=passed_at if peer == relay else 0.0))
            return [each.state for each in path_statuses(router.node)]

        assert states(9.0) == [PathState.PENDING]
        assert states(11.0) == [PathState.ESTABLISHED]
