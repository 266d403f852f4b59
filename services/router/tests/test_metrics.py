"""The metrics that a scraper gets from the router."""

from __future__ import annotations

from prometheus_client import generate_latest
from prometheus_client.registry import CollectorRegistry

from services.router.tests.encryption import KEY, PEER, play, poll, tell_endpoint
from services.router.tests.router_world import World, attach
from services.router.tests.worlds import NAMES
from weave_router.core.encryption import Mode
from weave_router.core.paths.liveness import State
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.state import Route
from weave_router.node.problems import Problem
from weave_router.router import Router
from weave_router.service.metrics import RouterCollector
from weave_runtime.testing.waiting import eventually


def scraped(world: World, router: Router) -> dict[str, float]:
    """All values by name and labels."""
    registry = CollectorRegistry()
    registry.register(RouterCollector(router))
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
    async with world.router() as router:
        tell_endpoint(router, Mode.OFF)
        assert connections(world, router) == {'{encryption="",state="pending",type="vxlan"}': 1}

        play(router, Verdict(State.UP, 1400, 1450))
        play(router, route=Path(PathKind.VXLAN, mtu=1400))
        assert connections(world, router) == {'{encryption="",state="established",type="vxlan"}': 1}
        assert scraped(world, router)["weave_paths_narrowed"] == 1

        play(router, Verdict(State.DOWN, 0, 1450))
        assert connections(world, router) == {'{encryption="",state="failed",type="vxlan"}': 1}

        play(router, route=Path(PathKind.RELAY, via=NAMES[2]))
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
        poll(router)

        await eventually(lambda: not any(name in each for each in scraped(world, router)))
