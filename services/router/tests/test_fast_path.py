"""The fast path of known connections, over a played kernel."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from datetime import timedelta

import pytest

from services.router.tests.encryption import KEY, path, tell_endpoint
from services.router.tests.router_world import WANTED, World, attach, feature
from services.router.tests.worlds import NAMES, SELF, V4
from weave_model.errors import Conflict
from weave_model.prefix import Family, Prefix
from weave_netlink.nftables import Kind
from weave_router.core.changes.diff import Add, Operation
from weave_router.core.encryption import Mode
from weave_router.core.errors import KernelRefused
from weave_router.core.planner.inputs import Inputs, Options, Peer
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.planner.switches import LATE_RESETS, LIBERAL, TRACKING
from weave_router.core.settings import FastPath
from weave_router.core.state import Sysctl
from weave_router.features.fast_path import feature as fast_path
from weave_router.features.fast_path.core.flow_cache import FlowCache, wanted
from weave_router.kernel.api import Failed
from weave_router.testing.paths import with_path, with_peers, with_wireguard
from weave_router.testing.sandboxes import FakeEvents
from weave_runtime.testing.waiting import eventually

# Fixture.

OWN, *OTHERS = (Prefix.parse(f"10.99.0.{number}") for number in range(1, 5))
OPTIONS = Options(SELF, (OWN,), 1450, (V4,), uplinks=("eth0",))
PEERS = tuple(Peer(name, (address,)) for name, address in zip(NAMES[1:], OTHERS, strict=False))
INPUTS = with_peers(Inputs(OPTIONS), PEERS)


@pytest.fixture(autouse=True)
def no_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fast_path, "PAUSE_S", 0.01)


def keeper(router):
    return feature(router, fast_path.FastPath)


def peers(inputs: Inputs) -> dict[Prefix, int]:
    """The peers with a fast path, and the MTU of each."""
    found = wanted(inputs, ())
    assert isinstance(found, FlowCache)
    return dict(found.peers)


def test_packets_must_fit_into_the_path_to_their_peer() -> None:
    inputs = with_path(INPUTS, NAMES[1], route=Path(mtu=1300))

    assert peers(inputs) == {OTHERS[0]: 1300, OTHERS[1]: 1450, OTHERS[2]: 1450}


def test_packets_must_fit_into_the_tunnel_device() -> None:
    """The MTU of pods may be smaller than what the underlay carries, and pods can change theirs."""
    options = replace(OPTIONS, tunnel_mtus={Family.IPV4: 8950})

    assert set(peers(replace(INPUTS, options=options)).values()) == {OPTIONS.mtu}


def test_relayed_packets_and_those_to_the_relay_take_the_normal_path() -> None:
    """The path behind the relay may be narrower."""
    inputs = with_path(INPUTS, NAMES[1], route=Path(PathKind.RELAY, via=NAMES[2]))

    assert peers(inputs) == {OTHERS[2]: 1450}


def test_peer_that_refuses_unencrypted_packets_gets_none_from_the_fast_path() -> None:
    assert OTHERS[0] in peers(INPUTS)
    assert OTHERS[0] not in peers(with_wireguard(INPUTS, {NAMES[1]: ()}))


def test_there_is_none_if_packets_may_be_encrypted() -> None:
    inputs = replace(INPUTS, options=replace(OPTIONS, encryption=Mode.PERMISSIVE))

    assert "encrypted" in str(wanted(inputs, ()))


async def test_pods_use_it_after_the_settings_are_made(world: World) -> None:
    async with world.router(fast_path=FastPath.AUTO) as router:
        tell_endpoint(router, Mode.OFF)
        await router.reconciler.settled()
        await eventually(lambda: not keeper(router).found.reason)
        await attach(router)

        (record,) = router.node.attachments
        await eventually(lambda: told(world).pods == {record.link})
        assert told(world).peers == {Prefix.parse("10.99.0.2"): 1450}


@pytest.mark.parametrize(("delay_s", "is_new"), [(60, True), (0.1, False)])
async def test_the_port_of_a_new_pod_is_known_as_new(
    world: World, delay_s: float, *, is_new: bool
) -> None:
    """Other CNI plugins may still configure it."""
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: not keeper(router).found.reason)
        delay = timedelta(seconds=delay_s)
        router.node.settings = replace(router.node.settings, fast_path_delay=delay)

        await attach(router)

        (record,) = router.node.attachments
        new = {record.link} if is_new else set()
        await eventually(lambda: told(world).pods == {record.link} and told(world).new_pods == new)


async def test_a_pod_with_another_mtu_uses_it(world: World) -> None:
    async with world.router(fast_path=FastPath.AUTO) as router:
        await attach(router, replace(WANTED, mtu=1300))

        (record,) = router.node.attachments
        await eventually(lambda: not keeper(router).found.reason)
        await eventually(lambda: told(world).pods == {record.link})


async def test_it_can_be_paused(world: World) -> None:
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: not keeper(router).found.reason)

        await keeper(router).switch(on=False)
        assert told(world).is_paused
        assert "weave fastpath on" in keeper(router).found.reason

        await keeper(router).switch(on=True)
        assert not told(world).is_paused
        assert not keeper(router).found.reason


async def test_only_a_node_that_has_one_can_switch_it(world: World) -> None:
    async with world.router() as router:
        with pytest.raises(Conflict, match="--fast-path is off"):
            await keeper(router).switch(on=True)
        assert "--fast-path is off" in keeper(router).found.reason


async def test_status_says_why_there_is_none(world: World) -> None:
    world.flow_cache.is_possible = False
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: "Linux 5.14" in keeper(router).found.reason)

        assert not world.kernel.found(TRACKING).sysctls


@pytest.mark.parametrize("value", ["0", "1"])
async def test_a_router_without_it_removes_what_the_one_before_left(
    world: World, value: str
) -> None:
    """Even if an administrator has changed the settings."""
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: not keeper(router).found.reason)
    world.kernel.apply([Add(Sysctl(LATE_RESETS, value))])

    async with world.router():
        assert_clear(world)


async def test_a_setting_that_was_on_before_stays_on(world: World) -> None:
    """kube-proxy sets it with `tcpBeLiberal`."""
    world.kernel.apply([Add(Sysctl(TRACKING[0], "1"))])
    for _ in range(2):
        async with world.router(fast_path=FastPath.AUTO) as router:
            await eventually(lambda: not keeper(router).found.reason)

    async with world.router():
        found = world.kernel.found(TRACKING).sysctls

    assert found == {Sysctl(TRACKING[0], "1"), Sysctl(TRACKING[1], "0")}


@pytest.mark.parametrize("option", FastPath)
async def test_conntrack_is_strict_again_after_an_upgrade(world, monkeypatch, option):
    """Open connections of 0.2.0 have relied on the setting, so they are relaxed first."""
    async with world.router() as router:
        world.kernel.apply([Add(Sysctl(path, "1")) for path in TRACKING])
        router.node.fast_path.loosen(TRACKING)
        router.node.on_change()
        await router.reconciler.settled()
    seen = []
    monkeypatch.setattr(
        world.kernel.tracking,
        "loosen",
        lambda _: seen.extend(world.kernel.found([LIBERAL]).sysctls),
    )

    async with world.router(fast_path=option):
        await eventually(lambda: world.kernel.found([LIBERAL]).sysctls == {Sysctl(LIBERAL, "0")})

    assert seen == [Sysctl(LIBERAL, "1")]


async def test_entries_are_prolonged_again_and_again_and_at_the_end(world, monkeypatch):
    calls = []
    monkeypatch.setattr(fast_path, "_RESYNC_S", 0.01)
    monkeypatch.setattr(world.kernel.tracking, "prolong", calls.append)
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: not keeper(router).found.reason)
        calls.clear()
        await eventually(lambda: len(calls) > 1)
    calls.clear()

    async with world.router():
        assert list(calls[-1]) == [V4]


@pytest.mark.parametrize("event", ["stop", "pause", "reset"])
async def test_entries_are_corrected_when_no_packet_is_fast_any_more(world, monkeypatch, event):
    """Before that, a packet could undo it. After the removal, no program reports a reset."""
    calls = []

    def note(name):
        told = world.flow_cache.told
        calls.append((name, told is not None and told.is_paused))

    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: not keeper(router).found.reason)
        for name in ("forget_sequences", "prolong"):
            monkeypatch.setattr(world.kernel.tracking, name, lambda _, name=name: note(name))
        if event != "stop":
            await (keeper(router).switch(on=False) if event == "pause" else router.reset())
            assert ("prolong", True) in calls

    assert {("forget_sequences", True), ("prolong", True)} <= set(calls)


async def test_entries_are_prolonged_while_the_router_waits_for_its_facts(world, monkeypatch):
    """The programs of the former process still run."""
    calls = []
    monkeypatch.setattr(world.kernel.tracking, "prolong", calls.append)

    async with world.router(fast_path=FastPath.AUTO, knows=False):
        await eventually(lambda: calls)

    assert list(calls[0]) == [V4]


async def test_a_reset_fails_while_the_programs_stay(world: World) -> None:
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: not keeper(router).found.reason)
        world.flow_cache.is_removable = False
        with pytest.raises(KernelRefused, match="cannot remove the fast path"):
            await router.reset()

        world.flow_cache.is_removable = True
        await router.reset()

        assert_clear(world)


async def test_programs_stay_after_a_single_error(world: World) -> None:
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: not keeper(router).found.reason)
        world.flow_cache.is_possible = False

        with pytest.raises(Conflict, match="tries again"):
            await keeper(router).switch(on=False)

        assert world.flow_cache.told is not None


async def test_it_cannot_be_switched_on_after_a_reset(world: World) -> None:
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: not keeper(router).found.reason)
        await router.reset()

        with pytest.raises(Conflict, match="reset"):
            await keeper(router).switch(on=True)

        assert_clear(world)


async def test_settings_that_cannot_be_written_do_not_keep_the_programs(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply = world.kernel.apply

    def refuse_settings(operations: Sequence[Operation]) -> list[Failed]:
        refused = [each for each in operations if any(path in repr(each) for path in TRACKING)]
        others = [each for each in operations if each not in refused]
        return apply(others) + [Failed(each, "read-only") for each in refused]

    monkeypatch.setattr(world.kernel, "apply", refuse_settings)
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: "is not 1" in keeper(router).found.reason)

        await router.reset()

        assert not router.node.fast_path.is_there


async def test_no_program_runs_while_the_status_says_so(world: World) -> None:
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: not keeper(router).found.reason)

        world.flow_cache.is_possible = False
        keeper(router).refresh()

        await eventually(lambda: bool(keeper(router).found.reason))
        assert_clear(world)


async def test_a_kernel_that_refuses_the_programs_causes_no_further_work(world: World) -> None:
    world.flow_cache.is_possible = False
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: "Linux 5.14" in keeper(router).found.reason)
        changes: list[None] = []
        router.node.on_change = lambda: changes.append(None)

        with pytest.raises(Conflict):
            await keeper(router).switch(on=True)

        assert changes == []


async def test_a_change_of_another_program_holds_at_once(world: World) -> None:
    changes = FakeEvents()
    world.kernel.event_sources.append(changes)
    async with world.router(fast_path=FastPath.AUTO):
        before = world.flow_cache.renewals

        changes.happen()

        await eventually(lambda: world.flow_cache.renewals > before)


async def test_each_change_of_rules_holds_at_once(world: World) -> None:
    """Also the one by which npc reports cut connections, which concerns no object of the router."""
    async with world.router(fast_path=FastPath.AUTO):
        before = world.flow_cache.renewals

        world.nftables.change(Kind.NEW_CHAIN, "weave-npc")

        await eventually(lambda: world.flow_cache.renewals > before)


async def test_no_program_stays_when_packets_are_encrypted(world: World) -> None:
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: not keeper(router).found.reason)

    async with world.router(fast_path=FastPath.AUTO, knows=False) as router:
        router.node.paths.own.mode = Mode.PERMISSIVE
        await world.tell(router)
        await eventually(lambda: "encrypted" in keeper(router).found.reason)
        assert_clear(world)


async def test_node_sends_unencrypted_packets_until_the_programs_are_gone(world: World) -> None:
    """They know nothing of encryption. So no node may drop unencrypted packets yet."""
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: not keeper(router).found.reason)

    world.kernel.wireguard.answering.add(KEY)
    world.flow_cache.is_removable = False
    async with world.router(fast_path=FastPath.AUTO, encryption=Mode.PERMISSIVE) as router:
        tell_endpoint(router)
        await eventually(lambda: not router.node.paths.sends_clear)
        await eventually(lambda: "encrypted" in keeper(router).found.reason)
        assert router.node.endpoint().sends_clear
        assert not path(router).health.is_encrypted

        world.flow_cache.is_removable = True
        keeper(router).refresh()
        await eventually(lambda: not router.node.endpoint().sends_clear)
        assert path(router).health.is_encrypted
        await router.reconciler.settled()
        assert_clear(world)


async def test_no_program_stays_when_the_kernel_refuses_the_new_ones(world: World) -> None:
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: not keeper(router).found.reason)

    world.flow_cache.is_possible = False
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: "Linux 5.14" in keeper(router).found.reason)
        assert_clear(world)


async def test_no_program_comes_back_after_a_reset(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with world.router(fast_path=FastPath.AUTO) as router:
        await eventually(lambda: not keeper(router).found.reason)

        monkeypatch.setattr(router.reconciler, "settled", router.reset)
        keeper(router)._is_supported = False
        keeper(router).refresh()

        await eventually(lambda: "reset" in keeper(router).found.reason)
        assert world.flow_cache.told is None


def assert_clear(world: World) -> None:
    """Nothing of the fast path is left in the kernel."""
    assert world.flow_cache.told is None
    assert world.kernel.found(TRACKING).sysctls == {Sysctl(LATE_RESETS, "0")}


def told(world: World) -> FlowCache:
    """What the programs know."""
    assert world.flow_cache.told is not None
    return world.flow_cache.told
